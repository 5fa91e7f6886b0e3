package testmode

import (
	"errors"
	"net"
	"runtime"
	"syscall"
	"testing"
)

const onLinux = runtime.GOOS == "linux"

// NeedLinux skips a test on other systems. feature is what the test uses of Linux, such as "/proc".
func NeedLinux(t testing.TB, feature string) {
	t.Helper()
	if !onLinux {
		t.Skipf("needs Linux for %s", feature)
	}
}

// NeedLoopback skips a test if the system lacks one of the loopback addresses: macOS has only 127.0.0.1 by default,
// and does not refuse connections to the others. It never skips on Linux, which has all of 127.0.0.0/8.
func NeedLoopback(t testing.TB, addresses ...string) {
	t.Helper()
	if onLinux {
		return
	}
	for _, address := range addresses {
		ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.ParseIP(address)})
		if errors.Is(err, syscall.EADDRNOTAVAIL) {
			t.Skipf("needs a second loopback address, %s", address)
		}
		if err != nil {
			t.Fatal(err)
		}
		_ = ln.Close()
	}
}
