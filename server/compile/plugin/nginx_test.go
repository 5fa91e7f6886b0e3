package plugin

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// apr1Hash is the example in Apache's documentation.
const apr1Hash = "$apr1$r31.....$HqJZimcKQFAMYayBlzkrA/"

func TestNginxPlugins_RejectUnsafeConfigurations(t *testing.T) {
	ask := func(fields string) string { return `{"auth-request": {` + fields + `}}` }
	user := func(hash string) string { return `{"username": "a", "hash": "` + hash + `"}` }
	users := func(list string) string { return `{"htpasswd-auth": {"users": [` + list + `]}}` }
	bcrypt := strings.Repeat("a", 53)
	for plugins, want := range map[string]string{ // the path of the problem, or "" for none
		ask(`"uri": "http://auth.test"`):                                    "",
		ask(`"uri": "http://auth.test:81$request_uri"`):                     "",
		ask(`"uri": "https://auth.test?rd=$escaped_request_uri"`):           "",
		ask(`"uri": "https://$host/oauth2/auth"`):                           "auth-request.uri",
		ask(`"uri": "$scheme://auth.test/"`):                                "auth-request.uri",
		ask(`"uri": "http://auth.test$http_x/"`):                            "auth-request.uri",
		ask(`"uri": "http://auth.test${arg_a}"`):                            "auth-request.uri",
		ask(`"uri": "http://auth.test:$arg_port/"`):                         "auth-request.uri",
		ask(`"uri": "http://user@auth.test/"`):                              "auth-request.uri",
		ask(`"uri": "http://auth.test/a b"`):                                "auth-request.uri",
		ask(`"uri": "http://auth.test/$nope"`):                              "auth-request.uri",
		ask(`"uri": "http://auth.test", "signin": "$scheme://$host/in"`):    "",
		ask(`"uri": "http://auth.test", "signin": "$arg_to"`):               "auth-request.signin",
		ask(`"uri": "http://auth.test", "headers": {"host": "a"}`):          "auth-request.headers.host",
		ask(`"uri": "http://auth.test", "headers": {"a": "$nope"}`):         "auth-request.headers.a",
		ask(`"uri": "http://a.test", "upstream_headers": ["x-muster-a"]`):   "auth-request.upstream_headers[0]",
		users(user(apr1Hash)):                                               "",
		users(user("$2y$14$" + bcrypt)):                                     "",
		users(user("$2y$15$" + bcrypt)):                                     "htpasswd-auth.users[0].hash",
		users(user("{SHA}VBPuJHI7uixaa6LQGWx4s+5GKNE=")):                    "htpasswd-auth.users[0].hash",
		users(user("plain")):                                                "htpasswd-auth.users[0].hash",
		users(user(apr1Hash) + "," + user(apr1Hash)):                        "htpasswd-auth.users[1].username",
		`{"client-cert-auth": {"subject_regex": "(?!a)"}}`:                  "client-cert-auth.subject_regex",
		`{"affinity-cookie": {"path": "/; Domain=other.test"}}`:             "affinity-cookie.path",
		`{"cors": {"literal_wildcard": true, "allow_origins": "http://a"}}`: "cors.literal_wildcard",

		`{"response-rewrite": {"vars": [["status", "==", 200]], "headers": {"set_if_absent": {"a": "b"}}}}`:                     "response-rewrite.headers",
		`{"htpasswd-auth": {"users": [` + user(apr1Hash) + `]}, "proxy-rewrite": {"headers": {"Authorization": "Basic YTpi"}}}`: "htpasswd-auth",
	} {
		var parsed structpb.Struct
		if err := parsed.UnmarshalJSON([]byte(plugins)); err != nil {
			t.Fatal(err)
		}
		route := &musterv1.Route{Id: "r", Plugins: map[string]*structpb.Struct{}}
		for name, config := range parsed.GetFields() {
			route.Plugins[name] = config.GetStructValue()
		}
		_, problems := Set().CompileRoute(nil, route, Merge(nil, route))
		var paths []string
		for _, p := range problems {
			paths = append(paths, strings.TrimPrefix(p.Path, "plugins."))
		}
		if got := strings.Join(paths, " "); got != want {
			t.Errorf("%s: problems at %q, want %q: %v", plugins, got, want, problems)
		}
	}
}

func TestHtpasswdAuth_HashesAreRedacted(t *testing.T) {
	config, err := structpb.NewStruct(map[string]any{"users": []any{map[string]any{"username": "ann", "hash": apr1Hash}}})
	if err != nil {
		t.Fatal(err)
	}
	route := &musterv1.Route{Plugins: map[string]*structpb.Struct{"htpasswd-auth": config}}
	shown := resource.Redact(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: route}}).String()
	if strings.Contains(shown, "apr1") || !strings.Contains(shown, "ann") {
		t.Errorf("redacted: %s", shown)
	}
}
