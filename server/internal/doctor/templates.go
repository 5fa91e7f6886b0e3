package doctor

import "github.com/musterhq/muster/internal/display"

// checkTemplates finds the groups that got their labels later than their creation, or missed a change of the policy.
func (f *Facts) checkTemplates(out *findings) string {
	for _, g := range f.Groups {
		templates, err := f.Templates.For(g.Meta())
		if err != nil {
			out.add(warning, g.ID(), "Until then, no group with these labels can be created.", "%v", err)
		}
		for _, t := range templates {
			name := t.Meta().GetTemplate()
			var lacking []string
			for e := range t.Stable().View().Entries() {
				if has, _ := g.Stable().View().Get(e.Key); has.Owner() != name {
					lacking = append(lacking, display.TitleOf(e.Resource))
				}
			}
			if len(lacking) > 0 {
				out.add(warning, g.ID(), "Sync the files of the template to the group, with --owner "+name+".",
					"%s of template %s missing: %s", count(len(lacking), "object"), t.ID(), some(lacking))
			}
		}
	}
	return "every group has the objects of its templates"
}
