package logqueue

import (
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testseed"
)

func TestSplitter_PassesOnWholeLines(t *testing.T) {
	random := rand.New(rand.NewPCG(testseed.Value(), 0))
	long := strings.Repeat("x", 2*maxWaiting)
	for name, c := range map[string]struct {
		in, want string
		largest  int // of the writes
		dropped  uint64
	}{
		"lines":            {in: "a\n\nbcd\nefghijk\nl\n", want: "a\n\nbcd\nefghijk\nl\n", largest: 9},
		"a last message":   {in: "a\nfailed", want: "a\nfailed\n", largest: 9},
		"a cut entry":      {in: "a\n{\"path\":", want: "a\n", largest: 9, dropped: 1},
		"an endless line":  {in: "a\n" + long + "\nb\n", want: "a\nb\n", largest: 32 << 10, dropped: 1},
		"an endless close": {in: "a\n" + long, want: "a\n", largest: 32 << 10, dropped: 1},
	} {
		for range 1 + 1000/c.largest {
			q, got := new(Set).Stream(Stdout, io.Discard), ""
			s := NewSplitter(q, func(lines []byte) {
				if got += string(lines); !strings.HasSuffix(got, "\n") {
					t.Fatalf("%s: it passes on %q", name, lines)
				}
			})
			for rest := c.in; rest != ""; {
				n := min(1+random.IntN(c.largest), len(rest))
				_, _ = s.Write([]byte(rest[:n]))
				rest = rest[n:]
			}
			s.Close()
			if got != c.want || q.Dropped() != c.dropped {
				t.Fatalf("%s: got %.40q and %d dropped lines", name, got, q.Dropped())
			}
		}
	}
}
