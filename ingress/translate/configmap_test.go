package translate_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/musterhq/muster/ingress/translate"
)

// outcome is what a cluster is translated to.
type outcome struct {
	plan          *translate.Plan
	group, status string
}

func translated(t *testing.T, list string) outcome {
	t.Helper()
	plan := translate.Translate(load(list), withFallback(), nil)
	return outcome{plan, string(groupOf(t, plan)), string(statusOf(plan))}
}

// wantIn checks a text for parts. It must lack those that begin with "!".
func wantIn(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if part, absent := strings.CutPrefix(part, "!"); strings.Contains(text, part) == absent {
			t.Errorf("contains %s: %t, want %t\n%s", part, absent, !absent, text)
		}
	}
}

func TestTranslate_HeadersOfConfigMaps(t *testing.T) {
	const closed = `"response_status":503`
	custom, auth := []string{"custom-headers=headers"}, []string{"auth-url=http://auth.test/", "auth-proxy-set-headers=a/headers"}
	large := "X-Large: " + strings.Repeat("x", 16<<10)
	for name, c := range map[string]struct {
		annotations   []string
		more          string
		group, status []string
	}{
		"response":                    {custom, "", []string{`"X-Group":"admins"`}, []string{"!warning"}},
		"response with several lines": {custom, `X-Lines: "a\nb"`, []string{`"X-Group":"admins"`, "!" + closed}, []string{"the entry X-Lines"}},
		"auth":                        {auth, "", []string{`"X-Group":"admins"`}, []string{"!warning"}},
		"auth with several lines":     {auth, `X-Lines: "a\nb"`, []string{closed}, []string{"the entry X-Lines"}},
		"auth with too much":          {auth, large, []string{closed}, []string{"the entry X-Large"}},
	} {
		t.Run(name, func(t *testing.T) {
			configMap := "- {kind: ConfigMap, metadata: {namespace: a, name: headers}, data: {X-Group: admins, " + c.more + "}}\n"
			got := translated(t, teams()+configMap+ingress("a/web", 0, "h.test/", c.annotations...))
			wantIn(t, got.group, c.group...)
			wantIn(t, got.status, c.status...)
		})
	}
}

func TestDecode_KeepsLittleOfALargeConfigMap(t *testing.T) {
	const count, entries, allowed = 20, 2000, 100 << 10
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	var kept []*translate.Object
	before := heap()
	for range count {
		data := map[string]any{}
		for i := range entries {
			data[fmt.Sprint("entry-", i)] = strings.Repeat("x", 500)
		}
		kept = append(kept, must(kindNamed("ConfigMap").Decode(map[string]any{"data": data})))
	}
	if each := (heap() - before) / count; each > allowed {
		t.Errorf("a ConfigMap of 1 MB takes %d bytes, want at most %d", each, allowed)
	}
	runtime.KeepAlive(kept)
}

func kindNamed(name string) translate.Kind {
	for _, kind := range translate.Kinds() {
		if kind.Name == name {
			return kind
		}
	}
	return translate.Kind{}
}
