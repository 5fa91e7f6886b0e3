package pluginconfig

import (
	"strings"
	"testing"
)

func TestDecode(t *testing.T) {
	type object = map[string]any
	for name, test := range map[string]struct {
		text    []byte
		unknown string
	}{
		"fields of both targets":  {Encode(object{"host": "a", "tls": object{"verify": true}}), ""},
		"an ignored field":        {Encode(object{"host": "a", "note": 1}), ""},
		"an unknown field":        {Encode(object{"host": "a", "deny": true}), `"deny"`},
		"an unknown nested field": {Encode(object{"host": "a", "tls": object{"pin": "x"}}), `"tls.pin"`},
		"from a cache of 0.2":     {[]byte(`{"host": "a", "written_by_a_user": true}`), ""},
	} {
		var first struct{ Host string }
		var second struct{ TLS struct{ Verify bool } }
		var both struct {
			Host string
			TLS  struct{ Verify bool }
		}
		for host, targets := range map[*string][]any{&first.Host: {&first, &second}, &both.Host: {&both}} {
			err := Decode(test.text, []string{"note"}, targets...)
			switch {
			case test.unknown == "" && (err != nil || *host != "a"):
				t.Errorf("%s, %d targets: decoded the host %q, %v", name, len(targets), *host, err)
			case test.unknown != "" && (err == nil || !strings.Contains(err.Error(), test.unknown)):
				t.Errorf("%s, %d targets: got %v, want an error that names %s", name, len(targets), err, test.unknown)
			}
		}
	}
}
