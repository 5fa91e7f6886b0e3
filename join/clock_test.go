package join

import (
	"testing"
	"time"

	"github.com/musterhq/muster/internal/rotation"
)

func TestNewAuthority_OnAFastClock(t *testing.T) {
	ahead := time.Now().AddDate(1, 0, 0)
	first, fast := newCA(), must(NewAuthority("example.com", ahead))
	rotated := must(LoadAuthority(must(rotation.Rotate(must(first.Kept()), must(fast.Kept()), ahead))))
	server := must(rotated.Provide(t.TempDir(), Subject{Role: server, ID: "a"}, time.Now(), time.Hour))
	for name, ca := range map[string]*Authority{"the old CA": first, "the new CA": fast} {
		site := must(ca.Provide(t.TempDir(), Subject{Role: relay, ID: "r"}, time.Now(), time.Hour))
		if err := handshake(site.client(), server.cert, 0); err != nil {
			t.Errorf("a site that trusts %s: %v", name, err)
		}
	}
}
