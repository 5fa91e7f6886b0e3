package display

import (
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestResolve_TheIDOfAStoredSslBeatsANameInTheFiles(t *testing.T) {
	stored := []*musterv1.Resource{{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: "api.test", Type: "client"}}}}
	for want, group := range map[string][]*musterv1.Resource{"api.test": stored, resource.GeneratedID("api.test"): nil} {
		file, _ := resource.Decoder{}.File("test.yaml", []byte("ssls: [{snis: [api.test], cert: a, key: b}]\nupstreams: [{id: u, nodes: [], tls: {client_cert_id: api.test}}]"))
		if problems := Resolve(file.Resources, func([]resource.Key) ([]*musterv1.Resource, error) { return group, nil }); len(problems) > 0 {
			t.Fatal(problems)
		}
		got := ""
		for _, r := range file.Resources {
			got += r.GetUpstream().GetTls().GetClientCertId()
		}
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
