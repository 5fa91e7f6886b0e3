package release_test

import (
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestAdded_HasTheUpstreamsThatThePreviousReleaseRefuses(t *testing.T) {
	const twoNames = `"pass_host": "node", "nodes": [{"host": "a.test"}, {"host": "b.test", "port": 8443}]`
	for fields, want := range map[string]string{
		`"checks": {"active": {"type": "https"}}`:                                "upstream.checks.active.type",
		`"scheme": "https", "checks": {"active": {"type": "http", "port": 81}}`:  "upstream.checks.active.type",
		`"scheme": "https", "checks": {"active": {"type": "http"}}`:              "",
		`"scheme": "https", "checks": {"active": {"type": "https", "port": 81}}`: "",

		`"scheme": "https", ` + twoNames:                           "upstream.pass_host",
		`"scheme": "https", "tls": {"sni": "a.test"}, ` + twoNames: "",
		twoNames: "",

		`"scheme": "https", "pass_host": "node", "nodes": [{"host": "a.test", "port": 443}, {"host": "b.test"}]`:    "",
		`"scheme": "https", "pass_host": "node", "nodes": [{"host": "a.test", "port": 8443}, {"host": "10.0.0.1"}]`: "",
	} {
		route := &musterv1.Route{}
		if err := protojson.Unmarshal([]byte(`{"upstream": {`+fields+`}}`), route); err != nil {
			t.Fatal(err)
		}
		if got := release.Added().In(route); got != want {
			t.Errorf("%s: got %q, want %q", fields, got, want)
		}
	}
}
