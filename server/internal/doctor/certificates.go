package doctor

import (
	"maps"
	"slices"

	"github.com/musterhq/muster/internal/certificate"
	"github.com/musterhq/muster/internal/display"
)

func (f *Facts) checkCertificates(out *findings) string {
	for _, group := range slices.Sorted(maps.Keys(f.Ssls)) {
		for _, r := range f.Ssls[group] {
			if names := certificate.Uncovered(r.GetSsl()); len(names) > 0 {
				out.addRemedy(warning, group, remedy{action: "Use a certificate with each of the snis as a subject alternative name, or correct the snis."},
					"no certificate of %s covers %s", display.TitleOf(r), some(names)).Objects = objects(display.Key(r))
			}
		}
	}
	return "the certificates of every ssl cover its snis"
}
