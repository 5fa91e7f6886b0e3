package doctor

import (
	"github.com/musterhq/muster/server/compile"
)

// checkGlobalRules names the rules whose authentication is not enforced, on either side of a rollout.
func (f *Facts) checkGlobalRules(out *findings) {
	const action = "Remove one of the two plugins. To accept either credential, use multi-auth on services or routes."
	for _, g := range f.Groups {
		problems := compile.UnenforcedRules(g.View())
		if len(problems) == 0 && g.Rollout() != nil {
			problems = compile.UnenforcedRules(g.Stable().View())
		}
		for _, p := range problems {
			out.add(failure, g.ID(), action, "%s: %s %s", p.Object, p.Path, p.Message)
		}
	}
}
