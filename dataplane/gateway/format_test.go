package gateway

import (
	"net/http"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/catalog"
)

func TestFormat_KnowsEveryVariableOfTheCatalog(t *testing.T) {
	for _, row := range catalog.Variables() {
		v := catalog.VariableNamed(strings.Replace(row.String(), "NAME", "a_b", 1))
		if _, err := newFormat("a" + v.Format() + "b"); err != nil && v.UsableIn(catalog.InResponseHeaders) {
			t.Errorf("%s in a header: %v", v, err)
		}
		if _, err := newFormat(v.LogFormat()); err != nil && v.UsableIn(catalog.InLocalLimits) && v.Header() == "" {
			t.Errorf("%s in a limit: %v", v, err)
		}
		if _, err := newLogValue(v.LogFormat()); err != nil && v.UsableIn(catalog.InLogFiles) {
			t.Errorf("%s in a log: %v", v, err)
		}
	}
}

// FuzzFormat checks that no format panics, and that escaped strings stay literal around an operator.
func FuzzFormat(f *testing.F) {
	for _, seed := range []string{"", "100%", "%REQ(a?b):2%", "%START_TIME(%s", "%CEL(re.capture(request.query, r'('))%", "%PATH(NQ%", "%REQ(x)", "%%)%"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = newFormat(text) // errors are expected
		escaped := strings.ReplaceAll(text, "%", "%%")
		compiled, err := newFormat(escaped + "%REQ(a-b?a_b)%" + escaped)
		if err != nil {
			t.Fatal(err)
		}
		x := &exchange{in: &http.Request{Header: http.Header{"A_b": {text}}}}
		if got := compiled.eval(x, nil); got != text+text+text {
			t.Errorf("%q becomes %q", text, got)
		}
	})
}
