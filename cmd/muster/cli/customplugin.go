package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile/plugin"
)

// customReference is what a custom plugin's code declares.
type customReference struct {
	Group    string          `json:"group"`
	Phases   []string        `json:"phases"`
	Priority int32           `json:"priority"`
	Schema   json.RawMessage `json:"schema,omitempty"`
	summary  string
}

// customReferences returns the custom plugins of the group. It asks a server only if the user has chosen one, a key or a group,
// and fails only in the last case.
func customReferences(ctx context.Context, a *cmdline.App) (all []pluginReference, _ error) {
	if t, err := a.Target(); a.Group == "" && (err != nil || t.IsDefault()) {
		return nil, nil
	}
	c, err := reach(ctx, a)
	var stored []*musterv1.StoredResource
	if err == nil {
		defer c.Close()
		stored, _, err = c.List(ctx, 0, false, musterv1.Kind_KIND_CUSTOM_PLUGIN)
	}
	if err != nil && a.Group == "" {
		a.Say("warning: custom plugins are left out: %s", cmdline.Message(err))
		return nil, nil
	}
	for _, sr := range stored {
		p := sr.GetResource().GetCustomPlugin()
		m := p.GetModule()
		all = append(all, pluginReference{Name: p.GetId(), Text: p.GetDesc(), Places: []plugin.Section{}, Custom: &customReference{
			Group: c.Group, Phases: append([]string{}, m.GetPhases()...), Priority: m.GetPriority(), Schema: []byte(m.GetSchema()), summary: moduleSummary(m),
		}})
	}
	return all, err
}

func (r pluginReference) customTable(t *cmdline.Table) {
	t.Text("%s\n\n%s", r.Name, cmp.Or(r.Text, "It has no description."))
	t.Text("\nCustom plugin of group %s: %s", r.Custom.Group, r.Custom.summary)
	var schema bytes.Buffer
	if json.Indent(&schema, r.Custom.Schema, "", "  ") == nil {
		t.Text("\nSchema:\n\n%s", &schema)
	}
	t.Text("\nSource: muster get custom_plugin/%s -g %s -o yaml", r.Name, r.Custom.Group)
}
