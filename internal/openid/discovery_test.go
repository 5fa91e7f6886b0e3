package openid

import (
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestComplete_KeepsIntrospectionByDefault(t *testing.T) {
	const document = "https://id.test/document"
	r, _, problems := resource.DecodeObject(musterv1.Kind_KIND_ROUTE,
		[]byte(`{"id": "a", "uri": "/", "plugins": {"openid-connect": {"bearer_only": true, "discovery": "`+document+`"}}}`))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	if at := DocumentURL(r); at != document {
		t.Errorf("the state machine's index has changed to %q", at)
	}
	if derived := Derived(r); len(derived) > 0 {
		t.Errorf("%q would be guessed", derived)
	}
	Complete(r, Placeholder)
	if !Introspects(Config(r)) {
		t.Errorf("the document has turned introspection off: %v", r)
	}
}
