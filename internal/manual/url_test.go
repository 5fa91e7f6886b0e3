package manual

import "testing"

func TestExpandLinks_ResolvesFromTheReference(t *testing.T) {
	const docs = "https://github.com/musterhq/muster/blob/main/docs/"
	for text, want := range map[string]string{
		"[a](variables.md#conditions), [b c](../traffic/lua.md).": "a (" + docs + "reference/variables.md#conditions), b c (" + docs + "traffic/lua.md).",
		"[a](https://example.com/a.md)":                           "[a](https://example.com/a.md)",
		"^[a-z](x|y)$":                                            "^[a-z](x|y)$",
	} {
		if got := ExpandLinks(text); got != want {
			t.Errorf("ExpandLinks(%q) = %q, want %q", text, got, want)
		}
	}
}
