package node

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestAppendUnreachable(t *testing.T) {
	// Each word is an interval of a minute, with a character for each node: + connected, a digit failures,
	// ~ connected and then three failures, . nothing.
	pause := func(word string, minutes int) string { return strings.Repeat(" "+word, minutes) }
	for name, c := range map[string]struct{ intervals, want string }{
		"no connection":              {".", "[] 1"},
		"too few failures":           {"+ 2", "[] 1"},
		"failures add up":            {"+ 1 . 1 . 1", "[a] 0"},
		"a success between them":     {"2 + 2", "[] 1"},
		"loses some connections":     {"~ ~ ~", "[] 1"},
		"died within an interval":    {"~ .", "[a] 0"},
		"requests pause":             {"3" + pause(".", 29), "[a] 0"},
		"requests have ended":        {"3" + pause(".", 30), "[] 1"},
		"and fail again":             {"3" + pause(".", 60) + " 1", "[a] 0"},
		"recovered":                  {"9 +", "[] 1"},
		"one of two":                 {"3+", "[a] 1"},
		"the other is never tried":   {"3.", "[a] 0"},
		"the other was, long ago":    {".+" + pause("..", 30) + " 3.", "[a] 0"},
		"each fails once":            {"+++ 111", "[a b c] 0"},
		"one is up, the others fail": {"+22", "[] 3"},
	} {
		now := time.Unix(1e9, 0)
		var nodes []Unchecked
		for interval := range strings.FieldsSeq(c.intervals) {
			now = now.Add(time.Minute)
			for i, event := range interval {
				if i == len(nodes) {
					nodes = append(nodes, Unchecked{Address: string(rune('a' + i))})
				}
				failures := map[rune]uint64{'1': 1, '2': 2, '3': 3, '9': 9, '~': 3}[event]
				nodes[i].Observe(event == '+' || event == '~', failures, now)
			}
		}
		down, healthy := AppendUnreachable(nil, "c", nodes, now)
		var addresses []string
		for _, n := range down {
			addresses = append(addresses, n.GetAddress())
		}
		if got := fmt.Sprint(addresses, healthy); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
