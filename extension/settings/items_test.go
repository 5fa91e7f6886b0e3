package settings

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
)

func TestCompileSchema_StopsAtTheFirstBadItem(t *testing.T) {
	const draft2020 = `"$schema": "https://json-schema.org/draft/2020-12/schema", `
	for _, text := range []string{
		`{"items": {"type": ["boolean", "string"]}, "additionalItems": false}`,
		`{"items": [{"type": "boolean"}], "additionalItems": {"type": "string"}}`,
		`{"type": ["array", "boolean", "string"], "allOf": [{"items": {"$ref": "#"}}]}`,
		`{` + draft2020 + `"prefixItems": [{"type": "boolean"}], "items": {"type": "string"}, "unevaluatedItems": false}`,
	} {
		var decoded any
		if err := json.Unmarshal([]byte(text), &decoded); err != nil {
			t.Fatal(err)
		}
		schema, err := CompileSchema(decoded)
		if err != nil {
			t.Fatal(err)
		}
		good := []any{true, "a"}
		if err := schema.Validate(good); err != nil {
			t.Errorf("%s: %v", text, err)
		}
		bad := append(good, slices.Repeat([]any{1}, 10_000)...)
		allocations := testing.AllocsPerRun(1, func() { err = schema.Validate(bad) })
		if err == nil || !strings.HasPrefix(FirstFault(err).Error(), "at '/2':") || allocations > 1000 {
			t.Errorf("%s: %v, in %.0f allocations", text, FirstFault(err), allocations)
		}
	}
}
