package doctor

import (
	"bytes"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// checkTemplates finds the groups that got their labels later than their creation, and the groups or templates that missed a change of
// the policy.
func (f *Facts) checkTemplates(out *findings) string {
	for _, g := range f.Groups {
		templates, err := f.Templates.For(g.Meta())
		if err != nil {
			out.add(warning, g.ID(), "Until then, no group with these labels can be created.", "%v", err)
		}
		for _, t := range templates {
			compareWithTemplate(out, g, t)
		}
	}
	return "every group has the objects of its templates"
}

// compareWithTemplate reports the objects of a template that a group lacks or has in another version. Its advice deletes nothing, and
// does not copy the template, which may be the older of the two.
func compareWithTemplate(out *findings, g, template *state.Group) {
	name := template.Meta().GetTemplate()
	var missing, different []string
	for e := range template.Stable().View().Entries() {
		switch has, _ := g.Stable().View().Get(e.Key); {
		case has.Owner() != name:
			missing = append(missing, display.TitleOf(e.Resource))
		case !bytes.Equal(resource.Digest(has.Resource), resource.Digest(e.Resource)):
			different = append(different, display.TitleOf(e.Resource))
		}
	}
	if len(missing) > 0 {
		out.add(warning, g.ID(), "Apply the files of the template to the group, with --owner "+name+".",
			"%s of template %s missing: %s", count(len(missing), "object"), template.ID(), some(missing))
	}
	if len(different) > 0 {
		out.add(warning, g.ID(), "Unless this is intended, apply the current files of the policy to the group and the template, with --owner "+name+".",
			"%s different from template %s: %s", count(len(different), "object"), template.ID(), some(different))
	}
}
