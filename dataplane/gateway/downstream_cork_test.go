package gateway

import (
	"bytes"
	"net"
	"slices"
	"sync"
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

func TestCork_JoinsTheRecordsOfAFrame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const record = fullRecord + 22
		k := cork{records: &sync.Pool{}}
		var sent, written []byte
		var sizes []int
		out := func(b []byte) (int, error) {
			written, sizes = append(written, b...), append(sizes, len(b))
			return len(b), nil
		}
		k.wanted.Store(true)
		for i, size := range []int{100, record, 31, 50, record, record, record, 31, record} {
			b := bytes.Repeat([]byte{byte(i)}, size)
			if n, err := k.write(b, out); n != size || err != nil {
				t.Fatal(n, err)
			}
			sent = append(sent, b...)
			clear(b) // TLS uses its buffer again
		}
		time.Sleep(2 * corkDelay)
		synctest.Wait()
		if want := []int{100 + record + 31, 50, 2 * record, record + 31, record}; !slices.Equal(sizes, want) || !bytes.Equal(written, sent) {
			t.Errorf("wrote %v, want %v with the same bytes", sizes, want)
		}
	})
}
