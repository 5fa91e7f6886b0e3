package ports

import (
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
)

// The range lies below the kernel's range of ephemeral ports, so that a free port stays
// free until it is used.
const (
	lowest   = 12000
	highest  = 32000
	attempts = 1000
)

// held keeps the locks of all reserved ports open, by port.
var held struct {
	sync.Mutex
	locks map[int]io.Closer
}

// Free reserves a port on which nothing listens. No other caller gets it, in this process
// or another, until it is released or this process ends.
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
	locks := map[int]io.Closer{}
	for _, port := range slices.Compact(slices.Sorted(slices.Values(ports))) {
		lock, err := net.ListenPacket("udp", address(port+offset+highest-lowest))
		if err == nil {
			locks[port+offset] = lock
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
	if held.locks == nil {
		held.locks = map[int]io.Closer{}
	}
	maps.Copy(held.locks, locks)
	return true
}

// Release ends the reservation of a port. Tests that reserve ports by the thousand must call it.
func Release(port int) {
	held.Lock()
	defer held.Unlock()
	if lock := held.locks[port]; lock != nil {
		_ = lock.Close()
		delete(held.locks, port)
	}
}

func free(port int) bool {
	// A child that is forked now would keep the port until it calls exec.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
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
