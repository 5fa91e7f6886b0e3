package compile

import (
	"slices"

	"github.com/musterhq/muster/internal/luaapi"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// PartRewrites returns a problem for each source with a body_filter that needs the whole body, and does not collect it.
// It includes code that is disabled or that nothing uses, because a write that puts such code to use does not check it again.
func PartRewrites(v state.View) (problems resource.Problems) {
	for _, f := range bodyFilters(v) {
		if w, found := luaapi.ScanParts(f.sources...); found {
			problems = append(problems, resource.Problem{
				Object: f.object, Path: f.path, Code: resource.CodeConflict, Message: resource.AtLine(w.Line, w.Message), Hint: w.Hint,
			})
		}
	}
	return problems
}

// bodyFilter is a source with that phase, followed by its libraries.
type bodyFilter struct {
	object  resource.Key
	path    string
	sources []luaapi.Source
}

func bodyFilters(v state.View) (all []bodyFilter) {
	plugins := pluginsOfGroup(plugin.Set(), v)
	for e := range v.Entries() {
		for _, s := range resource.Sources(e.Resource) {
			var sources []luaapi.Source
			if slices.Contains(e.Resource.GetCustomPlugin().GetModule().GetPhases(), string(luaapi.BodyFilter)) {
				for _, library := range plugins.Libraries(s.Plugin) {
					sources = append(sources, luaapi.Source{Name: library.GetId(), Text: library.GetSource()})
				}
			} else if resource.RequestPlugins(e.Served())[s.Plugin].GetFields()["phase"].GetStringValue() == string(luaapi.BodyFilter) {
				sources = []luaapi.Source{{Text: s.Text}}
			}
			if sources != nil {
				all = append(all, bodyFilter{e.Key, s.Path, sources})
			}
		}
	}
	return all
}
