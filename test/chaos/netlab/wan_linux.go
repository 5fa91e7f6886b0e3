package netlab

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// wanDevice is the TUN device through which a host reaches distant hosts.
const wanDevice = "wan"

// WAN carries the IP packets between some hosts through this process. Unlike behind a Link, TCP sees the delay
// and the loss, and retransmits. Packets to and from the hub still take the bridge.
type WAN struct {
	devices map[netip.Addr]*os.File
	cancel  context.CancelFunc
	wg      sync.WaitGroup
}

// Separate puts a distance between each two of the hosts, until the WAN is closed. A host can be in one WAN.
func (l *Lab) Separate(d Distance, names ...string) (_ *WAN, err error) {
	ctx, cancel := context.WithCancel(context.Background())
	w := &WAN{devices: map[netip.Addr]*os.File{}, cancel: cancel}
	defer func() {
		if err != nil {
			w.Close()
		}
	}()
	ips := map[string]netip.Addr{}
	for _, name := range names {
		err := l.within(name, func(h *host) error {
			device, err := openTUN(wanDevice)
			if err == nil {
				ips[name] = netip.MustParseAddr(h.ip)
				w.devices[ips[name]] = device
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	for name, own := range ips {
		var script strings.Builder
		fmt.Fprintf(&script, "link set %s txqueuelen %d up\n", wanDevice, queuedPackets)
		for other := range w.devices {
			if other != own {
				fmt.Fprintf(&script, "route add %s dev %s src %s\n", other, wanDevice, own)
			}
		}
		if err := l.exec(name, script.String(), "ip", "-batch", "-"); err != nil {
			return nil, err
		}
	}
	for _, device := range w.devices {
		w.wg.Go(func() { d.carry(ctx, device, w.deliver) })
	}
	return w, nil
}

// deliver hands an IPv4 packet to the host that it is addressed to.
func (w *WAN) deliver(packet []byte) {
	if len(packet) < 20 || packet[0]>>4 != 4 {
		return
	}
	if device := w.devices[netip.AddrFrom4([4]byte(packet[16:20]))]; device != nil {
		_, _ = device.Write(packet) // fails only after Close
	}
}

// Close removes the devices, and with them their routes.
func (w *WAN) Close() {
	w.cancel()
	for _, device := range w.devices {
		_ = device.Close()
	}
	w.wg.Wait()
}

// openTUN creates a device in the network namespace of this thread. It has no offloads, so that each packet has at
// most the size of the MTU and is lost alone.
func openTUN(name string) (*os.File, error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	fd, err := unix.Open(tunPath, unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("netlab: open %s: %w", tunPath, err)
	}
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return nil, errors.Join(fmt.Errorf("netlab: create device %s: %w", name, err), unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), name), nil
}

const tunPath = "/dev/net/tun"
