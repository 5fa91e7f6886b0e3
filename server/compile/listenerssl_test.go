package compile_test

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

func TestFull_CertificatesOfOneListenerConflict(t *testing.T) {
	for _, c := range []struct{ a, b, message string }{
		{`type: listener`, `type: listener`, "the same name"},
		{`snis: [a.test]`, `type: listener, snis: [A.test]`, "the same name"},
		{`snis: [a.test]`, `type: listener, snis: [b.test], client: {ca: x}`, "client certificate settings"},
	} {
		file, _ := resource.DecodeFile("case.yaml", []byte("listeners: [{id: l, port: 5, protocol: https, ssl_ids: [a, b]}]\nssls: [{id: a, "+c.a+"}, {id: b, "+c.b+"}]"))
		// One for the listener and one for each ssl, whichever of them changes.
		if _, _, problems := compile.Empty().Next(newStore(t).commit(file.Resources)); len(problems) != 3 || !strings.Contains(problems[0].Message, c.message) {
			t.Errorf("%s beside %s: %v", c.a, c.b, problems)
		}
	}
}

func TestNext_SslWithAFurtherNameMustKeepItsID(t *testing.T) {
	file, _ := resource.DecodeFile("case.yaml", []byte("ssls: [{snis: [a.test], acme: {}}, {snis: [a.test, b.test], acme: {}}]"))
	_, _, problems := compile.Empty().Next(newStore(t).commit(file.Resources))
	if len(problems) == 0 || !strings.Contains(problems[0].Hint, "keep the old object's id") {
		t.Errorf("got %v", problems)
	}
}
