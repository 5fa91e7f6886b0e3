package loggers

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/musterhq/muster/extension/internal/outbound"
	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/ttlguard"
)

type address struct {
	Host string `json:"host"`
	Port int    `json:"port"`
}

func (a address) hostPort() string { return net.JoinHostPort(a.Host, strconv.Itoa(a.Port)) }

// socket is the configuration of a logger that writes to TCP or UDP, and its connection. One
// sender uses it at a time.
type socket struct {
	batching
	address
	outbound.Trust
	Timeout    float64 `json:"timeout"`
	TLS        bool    `json:"tls"`
	ServerName string  `json:"tls_options"`

	names   *names.Resolver
	network string
	conn    net.Conn
	dialled time.Time
	ended   chan struct{} // closed when conn is
	readErr error         // why reading from conn ended; set before ended is closed
	bounced error         // the host has refused a datagram since the last batch
}

// datagramAge is how long a socket of UDP is used. Nothing else shows that a name has a new address.
const datagramAge = time.Minute

func (s *socket) store(in surroundings, network string, unit time.Duration, send func(context.Context, []entry) error) store {
	s.names, s.network = in.names, network
	to := store{close: s.close, hosts: []string{s.hostPort()}, place: network, timeout: duration(s.Timeout, unit), senders: 1, batchBytes: batchBytes}
	to.send = func(ctx context.Context, batch []entry) error {
		err := send(ctx, batch)
		if err == nil && s.bounced != nil { // about an earlier batch; this one may arrive
			err = &partial{error: s.bounced}
		}
		s.bounced = nil
		in.report(s.hostPort(), err)
		return err
	}
	if network == "udp" {
		to.batchBytes = datagramBytes
		to.text = func(v *view, f formats) []byte { return shorten(encode(v.entry(f)), datagramBytes) }
	}
	return to
}

func (s *socket) connect(ctx context.Context) error {
	select {
	case <-s.ended:
		s.close()
	default:
		if s.network == "udp" && time.Since(s.dialled) > datagramAge {
			s.close()
		}
	}
	if s.conn != nil {
		return nil
	}
	var secure *tls.Config
	if s.TLS && s.network == "tcp" {
		secure = s.Config()
		secure.ServerName = s.ServerName
	}
	conn, err := ttlguard.Dial(ctx, s.names, s.network, s.hostPort(), secure)
	if err != nil {
		return err
	}
	ended := make(chan struct{})
	s.conn, s.ended, s.dialled = conn, ended, time.Now()
	// The first write to a connection that the store has closed would succeed. Only a read notices.
	go func() {
		defer close(ended)
		_, s.readErr = io.Copy(io.Discard, conn)
	}()
	return nil
}

// write tries a new connection if an earlier one turns out to be broken.
func (s *socket) write(ctx context.Context, b []byte) error {
	reused := s.conn != nil
	if err := s.connect(ctx); err != nil {
		return err
	}
	conn := s.conn
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	_, err := conn.Write(b)
	if stop(); err == nil {
		return nil
	}
	s.close()
	if s.noteBounce(err); reused && ctx.Err() == nil {
		return s.write(ctx, b)
	}
	return cmp.Or(ctx.Err(), err)
}

// noteBounce remembers an ICMP error, which the next read or write returns.
func (s *socket) noteBounce(err error) {
	if errors.Is(err, syscall.ECONNREFUSED) {
		s.bounced = err
	}
}

func (s *socket) close() {
	if s.conn != nil {
		_ = s.conn.Close()
		<-s.ended
		s.noteBounce(s.readErr)
		s.conn, s.ended = nil, nil
	}
}

type tcpLogger struct{ socket }

func (c *tcpLogger) open(in surroundings) store {
	return c.store(in, "tcp", time.Millisecond, func(ctx context.Context, batch []entry) error {
		return c.write(ctx, append(c.array(batch), '\n'))
	})
}

type udpLogger struct{ socket }

func (c *udpLogger) open(in surroundings) store {
	return c.store(in, "udp", time.Second, func(ctx context.Context, batch []entry) error { return c.write(ctx, c.array(batch)) })
}

type syslog struct {
	socket
	Network string `json:"sock_type"`
}

func (c *syslog) open(in surroundings) store {
	s := c.store(in, c.Network, time.Millisecond, c.send)
	pid := os.Getpid()
	// RFC 5424 with APISIX's values: facility syslog, severity info, and the request's host.
	s.head = func(v *view) string {
		return fmt.Sprintf("<46>1 %s %.255s apisix %d - - ", v.Start.UTC().Format("2006-01-02T15:04:05.000Z"), cmp.Or(v.hostname(), "-"), pid)
	}
	return s
}

func (c *syslog) send(ctx context.Context, batch []entry) error {
	if c.Network == "tcp" {
		return c.write(ctx, lines(batch))
	}
	for i := range batch { // a datagram is one message
		if err := c.write(ctx, lines(batch[i:i+1])); err != nil {
			return &partial{error: err, again: batch[i:]}
		}
	}
	return nil
}
