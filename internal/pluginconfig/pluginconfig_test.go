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
		err := Decode(test.text, []string{"note"}, &first, &second)
		switch {
		case test.unknown == "" && (err != nil || first.Host != "a"):
			t.Errorf("%s: decoded %+v, %v", name, first, err)
		case test.unknown != "" && (err == nil || !strings.Contains(err.Error(), test.unknown)):
			t.Errorf("%s: got %v, want an error that names %s", name, err, test.unknown)
		}
	}
}
