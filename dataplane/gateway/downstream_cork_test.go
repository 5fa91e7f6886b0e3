package gateway

import (
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestCork_JoinsTwoWritesAndLosesNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var k cork
		var written []string
		write := func(text string, corked bool) error {
			k.wanted.Store(corked)
			_, err := k.write([]byte(text), func(b []byte) (int, error) {
				written = append(written, string(b))
				if string(b) == "e" {
					return 0, net.ErrClosed
				}
				return len(b), nil
			})
			return err
		}
		_ = write("a", false)
		_ = write("b", true)
		_ = write("c", false)
		_ = write("d", true)
		time.Sleep(2 * corkDelay)
		_ = write("e", true)
		time.Sleep(2 * corkDelay)
		synctest.Wait()
		if err := write("f", false); err == nil || !slices.Equal(written, []string{"a", "bc", "d", "e"}) {
			t.Errorf("wrote %q, %v", written, err)
		}
	})
}
