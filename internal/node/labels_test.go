package node

import (
	"fmt"
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	var many []string
	for i := range maxLabels + 1 {
		many = append(many, fmt.Sprintf("k%d=v", i))
	}
	for _, c := range []struct {
		pairs []string
		want  string
	}{
		{[]string{"region=eu-1", "topology.kubernetes.io/zone=b"}, "map[region:eu-1 topology.kubernetes.io/zone:b]"},
		{many[:maxLabels], "k15:v"},
		{many, "at most 16"},
		{[]string{"region"}, "write KEY=VALUE"},
		{[]string{"a=1", "a=2"}, "given twice"},
		{[]string{"a="}, "1 to 63"},
		{[]string{"a=b+c"}, "1 to 63"},
		{[]string{"a=b\n"}, "1 to 63"},
		{[]string{"a=" + strings.Repeat("b", 64)}, "1 to 63"},
	} {
		labels, err := ParseLabels(c.pairs)
		got := fmt.Sprint(labels)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) || (err != nil && SanitizeLabels(labels) != nil) {
			t.Errorf("%q: %s, want %s; SanitizeLabels keeps %v", c.pairs, got, c.want, SanitizeLabels(labels))
		}
	}
}
