package handover

import (
	"maps"
	"net"
	"os"
	"slices"
	"sync"
)

// sockets are the listening sockets of a process, by the addresses that the gateway asked for.
type sockets struct {
	accepting chan struct{} // closed when the process may accept connections

	mu        sync.Mutex
	inherited map[string]*os.File // until it accepts
	open      map[string]*socket
}

func newSockets() *sockets {
	return &sockets{accepting: make(chan struct{}), inherited: map[string]*os.File{}, open: map[string]*socket{}}
}

// listen is net.Listen, except that it prefers an inherited socket.
func (s *sockets) listen(network, address string) (l net.Listener, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if f := s.inherited[address]; f != nil && s.open[address] == nil {
		l, err = net.FileListener(f)
	} else {
		l, err = net.Listen(network, address)
	}
	if err != nil {
		return nil, err
	}
	opened := &socket{Listener: l, of: s, address: address, closed: make(chan struct{})}
	if _, port, _ := net.SplitHostPort(address); port != "0" && port != "" { // else it does not identify a socket
		s.open[address] = opened
	}
	return opened, nil
}

// accept lets the sockets accept connections, and closes the inherited ones that are not in use. It is called once.
func (s *sockets) accept() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.inherited {
		_ = f.Close()
	}
	s.inherited = nil
	close(s.accepting)
}

// files returns the addresses of the open sockets, and descriptors for them that the caller must close.
func (s *sockets) files() (addresses []string, files []*os.File, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for address, l := range s.open {
		f, err := duplicate(l.Listener)
		if err != nil {
			closeAll(files...)
			return nil, nil, err
		}
		addresses, files = append(addresses, address), append(files, f)
	}
	return addresses, files, nil
}

// awaitClosed returns when the sockets that are open now have been closed.
func (s *sockets) awaitClosed() {
	s.mu.Lock()
	open := slices.Collect(maps.Values(s.open))
	s.mu.Unlock()
	for _, l := range open {
		<-l.closed
	}
}

func closeAll(files ...*os.File) {
	for _, f := range files {
		_ = f.Close() // pipes and sockets have nothing to flush
	}
}

// socket is one of sockets.
type socket struct {
	net.Listener
	of      *sockets
	address string
	closed  chan struct{}
	once    sync.Once
}

func (l *socket) Accept() (net.Conn, error) {
	select {
	case <-l.of.accepting:
	case <-l.closed:
	}
	return l.Listener.Accept()
}

func (l *socket) Close() error {
	l.of.mu.Lock()
	defer l.of.mu.Unlock()
	defer l.once.Do(func() {
		delete(l.of.open, l.address)
		close(l.closed)
	})
	return l.Listener.Close()
}
