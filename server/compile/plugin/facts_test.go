package plugin

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
)

// A guard without Inspects would count as safe behind any proxy-rewrite.
func TestAll_EachGuardSaysWhatItInspects(t *testing.T) {
	rewrite := Set().Named("proxy-rewrite").Position
	for _, p := range All() {
		if p.Inspects == nil && (catalog.IsGuard(p.Name) || catalog.PluginNamed(p.Name).Is(catalog.Limits)) {
			t.Errorf("%s has no Inspects: list the headers and variables by which it admits requests, or write always() with the reason", p.Name)
		}
		early := p.Position.Step == rewrite.Step && p.Position.Rank < rewrite.Rank
		if p.Inspects != nil && !early && reflect.ValueOf(p.Inspects).Pointer() == reflect.ValueOf(beforeRewrites).Pointer() {
			t.Errorf("%s runs after proxy-rewrite, so its Inspects cannot be beforeRewrites", p.Name)
		}
	}
}

// Without Delivery, a rollout that only changes a timeout would wait for an approval.
func TestAll_EachCallerListsItsDeliveryFields(t *testing.T) {
	for _, p := range All() {
		if row := catalog.PluginNamed(p.Name); row.Is(catalog.Reported) && row.Is(catalog.Unnoticed) && p.Delivery == "" {
			t.Errorf("%s has no Delivery: give it commonDelivery, and its other fields that only say how it calls its service", p.Name)
		}
	}
}

// A plugin that takes headers from a service can be made to replace the consumer's name.
func TestAll_HeadersFromAServiceCountAsRenaming(t *testing.T) {
	var renaming []string
	for _, p := range All() {
		schema := p.Schemas[resource.WhereRoute]
		if schema == nil {
			continue
		}
		for field, s := range schema.Properties {
			config, _ := structpb.NewStruct(map[string]any{field: []any{"X-Consumer-Username"}})
			c := Configured{Name: p.Name, Config: config}
			sets := p.Sets != nil && slices.Contains(c.Sets(), Canonical("consumer_name"))
			if named := strings.Contains(field, "upstream") && strings.Contains(field, "header"); s.Type != "array" || (!sets && !named) {
				continue
			}
			if c.RenamingField() != field {
				t.Errorf("%s.%s lists headers for the upstream: the plugin needs them in Sets, and the field in Renames", p.Name, field)
			}
			renaming = append(renaming, p.Name)
		}
		if p.Renames != "" && !slices.Contains(renaming, p.Name) {
			t.Errorf("the Sets of %s ignores the headers in %s", p.Name, p.Renames)
		}
	}
	if len(renaming) < 3 {
		t.Errorf("only %v take headers from a service", renaming)
	}
}
