package plugin

import (
	"fmt"
	"regexp"
	"testing"

	"pgregory.net/rapid"
)

func TestAtMost(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		limit := rapid.Uint32().Draw(t, "limit")
		re := regexp.MustCompile("^(?:" + AtMost(limit) + ")$")
		for _, n := range []uint64{0, uint64(limit), uint64(limit) + 1, uint64(limit) * 10, rapid.Uint64Max(2*uint64(limit)).Draw(t, "n")} {
			for _, format := range []string{"%d", "%015d"} {
				if text := fmt.Sprintf(format, n); re.MatchString(text) != (n <= uint64(limit)) {
					t.Fatalf("%s is wrong about %s", re, text)
				}
			}
		}
	})
}
