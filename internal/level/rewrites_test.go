package level_test

import (
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestLacks_ComputedRewrites(t *testing.T) {
	const at = "route.plugins.proxy-rewrite."
	for text, want := range map[string]string{
		`{"uri": "/v1$uri"}`: "",
		`{"uri": "/a?b=c"}`:  at + "uri",
		`{"uri": "/$arg_a"}`: at + "uri",
		`{"regex_uri": ["^/(?:a)/?(.*)", "/$1"], "headers": {"X-A": "$host"}}`:   "",
		`{"regex_uri": ["^/(.*)", "/a?b=$1"]}`:                                   at + "regex_uri",
		`{"regex_uri": ["^/(.*)", "/a"], "headers": {"set": {"X-A": "a-${1}"}}}`: at + "headers.set.X-A",
	} {
		config := &structpb.Struct{}
		if err := config.UnmarshalJSON([]byte(text)); err != nil {
			t.Fatal(err)
		}
		r := &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Plugins: map[string]*structpb.Struct{"proxy-rewrite": config}}}}
		if got := level.Fourth.Lacks(r); got != want || level.ComputedRewrites.Level().Lacks(r) != "" {
			t.Errorf("%s: level 4 lacks %q, want %q", text, got, want)
		}
	}
}
