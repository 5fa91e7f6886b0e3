package plugins

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestStore_IsBoundedInBytesAndTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore[string](2 * (100 + entryBytes))
		want := func(names string) {
			t.Helper()
			got := ""
			for _, name := range []string{"c", "b", "a"} {
				if v, ok := s.get(keyOf(name)); ok {
					got = v + got
				}
			}
			if got != names {
				t.Errorf("it has %q, want %q", got, names)
			}
		}
		for _, name := range []string{"a", "a", "b", "b"} {
			s.put(keyOf(name), name, 100, 10)
		}
		want("ab")
		s.put(keyOf("c"), "c", 100, 20)
		want("ac")
		time.Sleep(10 * time.Second)
		want("c")
	})
}
