package plugin

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
)

func TestCheck_NamesHTTPFieldsThatAreNotHonoured(t *testing.T) {
	const filters = `"filters": [{"regex": "a", "replace": "b"}]`
	for _, c := range []struct{ plugin, config, want string }{
		{"cors", `{"allow_origins": "https://a.test,*"}`, "refused allow_origins"},
		{"cors", `{"allow_origins": "*,"}`, "refused allow_origins"},
		{"cors", `{"allow_origins": " *"}`, "refused allow_origins"},
		{"cors", `{"allow_origins_by_regex": ["a\\.test$", "^[^.]+$"]}`, ""},
		{"cors", `{"allow_origins_by_regex": [".*", "^https?://[^.]+$"]}`, ""},
		{"ua-restriction", `{"denylist": ["^curl/", "bot$", "^$", "^Mozilla"]}`, ""},
		{"ua-restriction", `{"denylist": ["^.{0,5}$"]}`, "warned denylist[0]"},
		{"gzip", `{"http_version": 1.1}`, "warned http_version"},
		{"brotli", `{"http_version": 1.0}`, ""},
		{"response-rewrite", `{"max_resp_body_size": 67108864, ` + filters + `}`, "warned max_resp_body_size"},
		{"response-rewrite", `{"max_resp_body_size": 67108864, "body": "a"}`, ""},
		{"response-rewrite", `{` + filters + `}`, ""},
		{"redirect", `{"encode_uri": true, "uri": "/to/$http_x_name"}`, "warned encode_uri"},
		{"response-rewrite", `{"body": "a", "vars": [["status", "==", 502]]}`, "warned vars"},
		{"response-rewrite", `{"body": "a", "vars": [["arg_a", "==", "b"], ["status", "in", [503, 504]]]}`, "warned vars"},
		{"response-rewrite", `{"body": "a", "vars": [["OR", ["status", "==", 502], ["status", "==", 503]]]}`, ""},
		{"response-rewrite", `{"body": "a", "vars": [["status", ">=", 500]]}`, ""},
		{"http-logger", `{"uri": "http://a.test", "match": [[["status", "==", 502], ["arg_a", "==", "b"]]]}`, "warned match"},
		{"http-logger", `{"uri": "http://a.test", "match": [[["status", "==", 502]], [["status", "==", 503]]]}`, ""},
		{"http-logger", `{"uri": "http://a.test", "include_resp_body_expr": [["status", "==", 502]]}`, "warned include_resp_body_expr"},
		{"proxy-rewrite", `{"headers": {"remove": ["X-Forwarded-For"]}}`, "warned headers"},
		{"proxy-rewrite", `{"headers": {"X-Real-IP": "$http_x_a"}}`, "warned headers"},
		{"proxy-rewrite", `{"headers": {"X-Real-IP": "$remote_addr"}}`, ""},
		{"fault-injection", `{"abort": {"http_status": 200, "headers": {"a b": "c"}}}`, `refused abort.headers["a b"]`},
		{"redirect", `{"encode_uri": true, "uri": "/100%"}`, "warned encode_uri"},
		{"redirect", `{"encode_uri": true, "uri": "https://$host$uri?a=%20"}`, ""},
	} {
		config := &structpb.Struct{}
		if err := config.UnmarshalJSON([]byte(c.config)); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, p := range Set().Check(c.plugin, resource.WhereRoute, config) {
			got = append(got, map[bool]string{false: "refused", true: "warned"}[p.Warning], p.Path)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s %s: got %q, want %q", c.plugin, c.config, got, c.want)
		}
	}
}
