package gateway

import "testing"

func TestHashOf_ATerminalPolicyEndsTheListIfAnyValueWasFound(t *testing.T) {
	policy := func(value uint64, terminal bool) hashPolicy {
		return hashPolicy{hash: func(*exchange) (uint64, bool) { return value, value != 0 }, terminal: terminal}
	}
	for _, c := range []struct{ first, second, want uint64 }{{1, 0, 1}, {0, 2, 2}, {0, 0, 9}} {
		if got, _ := hashOf([]hashPolicy{policy(c.first, false), policy(c.second, true), policy(9, false)}, nil); got != c.want {
			t.Errorf("%d and %d hash to %d, want %d", c.first, c.second, got, c.want)
		}
	}
}
