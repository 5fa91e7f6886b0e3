package supervisor

import (
	"log/slog"
	"os"
	"testing"
	"time"
)

func TestRollBack_KeepsAProgramThatHasSettled(t *testing.T) {
	open := func() *program {
		p, err := openProgram(os.DevNull)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	for _, c := range []struct {
		lifetimes []time.Duration
		kept      bool
	}{
		{[]time.Duration{-time.Hour}, false},
		{[]time.Duration{time.Hour, -time.Hour}, true},
	} {
		s, installed := New(Config{Logger: slog.New(slog.DiscardHandler)}), open()
		s.use(installed, open())
		for _, lifetime := range c.lifetimes { // a negative one is short on any machine
			s.current = &process{program: s.program, began: time.Now().Add(-lifetime)}
			s.rollBack(t.Context())
		}
		if kept := s.program == installed; kept != c.kept {
			t.Errorf("after exits at %v: kept the new program: %t, want %t", c.lifetimes, kept, c.kept)
		}
		s.use(nil, nil)
	}
}
