package disk

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestLog_WhileItsDestinationHangs(t *testing.T) {
	for name, c := range map[string]struct{ lines, kept int }{
		"within the backlog": {lines: 10, kept: 10},
		"beyond it":          {lines: 2000, kept: 1 + 1024}, // the first is being written
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				line, lost := []byte(strings.Repeat("x", 1023)+"\n"), 0
				from, to := io.Pipe()
				log := NewLog(to, func(n int) { lost += n })
				start := time.Now()
				for range c.lines {
					if n, err := log.Write(line); n != len(line) || err != nil {
						t.Fatalf("Write returns %d, %v", n, err)
					}
				}
				if took := time.Since(start); took != Patience {
					t.Errorf("the writes took %s, want %s", took, Patience)
				}

				var got bytes.Buffer
				go func() { _, _ = io.Copy(&got, from) }()
				synctest.Wait()
				_, _ = log.Write([]byte("last\n"))
				_ = to.Close()
				synctest.Wait()
				if want := strings.Repeat(string(line), c.kept) + "last\n"; got.String() != want || lost != (c.lines-c.kept)*len(line) {
					t.Errorf("%d bytes arrived, want %d; %d are reported as lost", got.Len(), len(want), lost)
				}
			})
		})
	}
}
