package consul

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strconv"
	"sync"

	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/ports"
)

// Cluster is three servers. They reach each other's port for Raft through proxies, which can cut one off. It needs the
// loopback addresses 127.0.1.1 to 127.0.2.3.
type Cluster struct {
	// Servers cannot Restart. Each remembers only the instances that were Set through it.
	Servers []*Server

	listeners []net.Listener
	proxies   sync.WaitGroup

	mu       sync.Mutex
	isolated string // the address of the server that is cut off, if any
	links    map[net.Conn]link
}

// link is a connection between two servers, by their own addresses.
type link struct{ from, to string }

func (l link) touches(address string) bool { return l.from == address || l.to == address }

// ownAddress is where a server listens for Raft and dials from. The others know it by proxyAddress, with the same port.
func ownAddress(server int) string   { return fmt.Sprint("127.0.1.", server+1) }
func proxyAddress(server int) string { return fmt.Sprint("127.0.2.", server+1) }

// StartCluster returns when all servers accept writes. config is further HCL. The caller must Close the cluster.
func StartCluster(ctx context.Context, binary, dir, config string) (*Cluster, error) {
	const size = 3
	base, err := ports.Offset(0, 1, 2, 3, 4)
	if err != nil {
		return nil, err
	}
	c, serfPort, raftPort := &Cluster{links: map[net.Conn]link{}}, base+size, base+size+1
	for i := range size {
		s := &Server{URL: fmt.Sprint("http://127.0.0.1:", base+i), nodes: map[string][]string{}}
		if err = c.startProxy(i, strconv.Itoa(raftPort)); err == nil {
			s.Process, err = control.Start(binary, "agent", "-server", "-bootstrap-expect", strconv.Itoa(size), "-node", fmt.Sprint("server-", i),
				"-data-dir", filepath.Join(dir, strconv.Itoa(i)), "-client", "127.0.0.1", "-log-level", "warn",
				"-bind", ownAddress(i), "-advertise", proxyAddress(i), "-serf-lan-bind", proxyAddress(i),
				"-retry-join", proxyAddress(0), "-retry-interval", "1s", "-hcl", fmt.Sprintf(`
ports {http = %d, dns = -1, serf_lan = %d, server = %d, serf_wan = -1, grpc = -1}
performance {raft_multiplier = 2}
disable_update_check = true
%s`, base+i, serfPort, raftPort, config))
		}
		if err != nil {
			c.Close()
			return nil, err
		}
		c.Servers = append(c.Servers, s)
	}
	for _, s := range c.Servers {
		if err := s.AwaitLeader(ctx); err != nil {
			c.Close()
			return nil, err
		}
	}
	return c, nil
}

// Isolate ends and refuses a server's connections for Raft and RPC. Its HTTP API still responds, and gossip goes on.
func (c *Cluster) Isolate(server int) (rejoin func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isolated = ownAddress(server)
	for conn, l := range c.links {
		if l.touches(c.isolated) {
			_ = conn.Close()
		}
	}
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.isolated = ""
	}
}

// Close kills the servers, which ends their connections.
func (c *Cluster) Close() {
	for _, s := range c.Servers {
		s.Kill()
	}
	for _, l := range c.listeners {
		_ = l.Close()
	}
	c.proxies.Wait()
}

func (c *Cluster) startProxy(server int, port string) error {
	listener, err := net.Listen("tcp", net.JoinHostPort(proxyAddress(server), port))
	if err != nil {
		return err
	}
	c.listeners = append(c.listeners, listener)
	c.proxies.Go(func() {
		for {
			conn, err := listener.Accept()
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err == nil {
				c.proxies.Go(func() { c.forward(conn, ownAddress(server), port) })
			}
		}
	})
	return nil
}

func (c *Cluster) forward(conn net.Conn, to, port string) {
	defer conn.Close()
	from, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
	if !c.admit(conn, link{from, to}) {
		return
	}
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.links, conn)
	}()
	target, err := net.Dial("tcp", net.JoinHostPort(to, port))
	if err != nil {
		return
	}
	defer target.Close()
	c.proxies.Go(func() {
		defer conn.Close()
		_, _ = io.Copy(conn, target)
	})
	_, _ = io.Copy(target, conn)
}

func (c *Cluster) admit(conn net.Conn, l link) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l.touches(c.isolated) {
		return false
	}
	c.links[conn] = l
	return true
}
