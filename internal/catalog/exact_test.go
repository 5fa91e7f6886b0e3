package catalog

import "testing"

func TestExact_Values(t *testing.T) {
	for _, c := range []struct {
		name, header string
		lines        []string
		want         string
	}{
		{"http_x_forwarded_for", "X-Forwarded-For", []string{"192.0.2.1, 192.0.2.2,10.0.0.1"}, "192.0.2.1, 192.0.2.2"},
		{"http_X-Forwarded-For", "X-Forwarded-For", []string{"10.0.0.1"}, ""},
		{"cookie_a", "Cookie", []string{"a=1; a=2", "b=3"}, "2"},
		{"cookie_a", "Cookie", []string{"ab=1"}, ""},
		{"http_x_other", "X-Other", []string{"1"}, ""},
	} {
		x := &Exchange{Header: map[string][]string{c.header: c.lines}}
		if v := VariableNamed(Exact(c.name)); v.Value(x) != c.want || v.Key(x) != c.want {
			t.Errorf("%s of %q is %q, and %q as a key; want %q", c.name, c.lines, v.Value(x), v.Key(x), c.want)
		}
	}
}
