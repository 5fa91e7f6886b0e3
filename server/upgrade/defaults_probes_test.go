package upgrade

import (
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestChangedDefaults_ListProbesThatCouldBeginToFail(t *testing.T) {
	for _, c := range []struct{ upstream, check, want string }{
		{`"scheme": "http"`, `"port": 8081`, ""},
		{`"scheme": "https"`, ``, ""},
		{`"scheme": "https"`, `"port": 8443`, ""},
		{`"scheme": "https"`, `"port": 8081`, "type"},
		{`"scheme": "https"`, `"port": 8081, "type": "https"`, ""},
		{`"scheme": "https"`, `"port": 8081, "type": "tcp"`, ""},
		{`"scheme": "grpc"`, ``, ""},
		{`"scheme": "grpc"`, `"port": 8081`, "port"},
		{`"scheme": "grpcs"`, `"port": 8081`, "type port"},
		{`"scheme": "https"`, `"host": "health.test"`, ""},
		{`"scheme": "https", "tls": {"sni": "health.test"}`, `"host": "health.test"`, ""},
		{`"scheme": "https", "tls": {"sni": "api.test"}`, `"host": "health.test"`, "host"},
		{`"scheme": "https", "tls": {"sni": "api.test"}`, `"host": "10.0.0.1"`, ""},
		{`"scheme": "https", "pass_host": "node"`, `"host": "a.test"`, ""},
		{`"scheme": "https", "pass_host": "node"`, `"host": "health.test"`, "host"},
		{`"scheme": "tls", "pass_host": "rewrite", "upstream_host": "api.test"`, `"host": "health.test"`, "host"},
	} {
		text := `{"id": "u", "nodes": {"a.test:8443": 1}, ` + c.upstream + `, "checks": {"active": {` + c.check + `}}}`
		r, _, problems := resource.DecodeObject(musterv1.Kind_KIND_UPSTREAM, []byte(text))
		if len(problems) > 0 {
			t.Fatal(text, problems)
		}
		var got []string
		for _, o := range changedProbes(r) {
			got = append(got, strings.TrimPrefix(o.path, "checks.active."))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: the check lists %q, want %q", text, got, c.want)
		}
	}
}
