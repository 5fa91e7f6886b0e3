package netlab

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// nameServerIPs are further addresses of the hub. The first server never responds, and the others replace each other.
var nameServerIPs = [3]string{"10.77.0.251", "10.77.0.252", "10.77.0.253"}

// DNS is the name servers of all processes in the lab, and their /etc/resolv.conf. Only Zone is safe for
// concurrent use.
type DNS struct {
	Zone

	servers   []*NameServer
	file      string
	live      int // the index of the server that responds
	deadFirst bool
}

// NewDNS starts the name servers, and mounts a file in dir over /etc/resolv.conf. Call it once.
func (l *Lab) NewDNS(dir string) (_ *DNS, err error) {
	if os.Getenv(inside) == "" {
		return nil, errors.New("netlab: /etc/resolv.conf may be replaced only in the namespaces of Enter")
	}
	d := &DNS{file: filepath.Join(dir, "resolv.conf"), live: 1}
	defer func() {
		if err != nil {
			d.Close()
		}
	}()
	for _, ip := range nameServerIPs {
		if err := run("ip", "addr", "add", ip+"/24", "dev", "br0"); err != nil {
			return nil, err
		}
		server, err := NewNameServer(ip+":53", &d.Zone)
		if err != nil {
			return nil, err
		}
		d.servers = append(d.servers, server)
	}
	if err := d.apply(); err != nil {
		return nil, err
	}
	if err := syscall.Mount(d.file, "/etc/resolv.conf", "", syscall.MS_BIND, ""); err != nil {
		return nil, fmt.Errorf("mount /etc/resolv.conf: %w", err)
	}
	return d, nil
}

// SetDeadFirst says whether resolv.conf lists a silent server before the one that responds.
func (d *DNS) SetDeadFirst(dead bool) error {
	d.deadFirst = dead
	return d.apply()
}

// Replace puts another server in the place of the one that responds, which falls silent.
func (d *DNS) Replace() error {
	d.live = 3 - d.live
	return d.apply()
}

func (d *DNS) apply() error {
	for i, server := range d.servers {
		server.Silent.Store(i != d.live)
	}
	text := "nameserver " + nameServerIPs[d.live] + "\n"
	if d.deadFirst {
		text = "nameserver " + nameServerIPs[0] + "\n" + text
	}
	// A mounted file cannot be replaced by a rename. It is overwritten at a constant length, so that nobody reads it empty.
	file, err := os.OpenFile(d.file, os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(file, "%-63s\n", text+"#")
	return errors.Join(err, file.Close())
}

// Close stops the name servers.
func (d *DNS) Close() {
	for _, server := range d.servers {
		server.Close()
	}
}
