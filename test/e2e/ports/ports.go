package ports

import (
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"sync"
	"testing"
)

// The range lies below the kernel's range of ephemeral ports, so that a free port stays
// free until it is used.
const (
	lowest   = 12000
	highest  = 32000
	attempts = 1000
)

// held keeps the locks of all reserved ports open until the process ends.
var held struct {
	sync.Mutex
	locks []io.Closer
}

// Free reserves a port on which nothing listens. No other caller gets it, in this process
// or another, until this process ends.
func Free() (int, error) { return Offset(0) }

// Offset returns a number such that each of the ports is free with it added, and reserves
// the resulting ports as Free does.
func Offset(ports ...int) (int, error) {
	first, last := slices.Min(ports), slices.Max(ports)
	for range attempts {
		offset := lowest - first + rand.IntN(highest-lowest-(last-first))
		if reserve(ports, offset) {
			return offset, nil
		}
	}
	return 0, errors.New("no free ports")
}

// reserve reserves all of the ports or none. The lock of a port is a UDP socket above the
// range: it leaves the port itself unused, and the kernel releases it with the process.
func reserve(ports []int, offset int) bool {
	var locks []io.Closer
	for _, port := range slices.Compact(slices.Sorted(slices.Values(ports))) {
		lock, err := net.ListenPacket("udp", address(port+offset+highest-lowest))
		if err == nil {
			locks = append(locks, lock)
		}
		if err != nil || !free(port+offset) {
			for _, lock := range locks {
				_ = lock.Close()
			}
			return false
		}
	}
	held.Lock()
	defer held.Unlock()
	held.locks = append(held.locks, locks...)
	return true
}

func free(port int) bool {
	lis, err := net.Listen("tcp", address(port))
	return err == nil && lis.Close() == nil
}

func address(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

// Addr returns the loopback address of a port that Free reserved, or fails the test.
func Addr(t testing.TB) string {
	t.Helper()
	port, err := Free()
	if err != nil {
		t.Fatal(err)
	}
	return address(port)
}
