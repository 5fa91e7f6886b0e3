package compile_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/server/compile"
)

func TestPartRewrites_NamesMasksThatDoNotCollectTheBody(t *testing.T) {
	field := []string{"route/r plugins.serverless-pre-function.functions[0]"}
	mask := withPlugins(inline("body_filter", 1, `ngx.arg[1] = ngx.arg[1]:upper()`))
	for file, want := range map[string][]string{
		mask: field,
		strings.Replace(mask, "priority: 1", "disable: true", 1):                                         field,
		strings.Replace(mask, "ngx.arg[1]:", `require("apisix.core").response.hold_body_chunk(ctx):`, 1): nil,
		strings.Replace(mask, "body_filter", "log", 1):                                                   nil,
	} {
		view, _ := newStore(t).commitYAML(file)
		if got := places(compile.PartRewrites(view)); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", file, got, want)
		}
	}
}
