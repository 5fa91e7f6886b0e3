package loggers

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"time"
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
	Timeout    float64 `json:"timeout"`
	TLS        bool    `json:"tls"`
	ServerName string  `json:"tls_options"`
	Verify     bool    `json:"ssl_verify"`

	network string
	conn    net.Conn
	dialled time.Time
	ended   chan struct{} // closed when conn is
}

// datagramAge is how long a socket of UDP is used. Nothing else shows that a name has a new address.
const datagramAge = time.Minute

func (s *socket) store(network string, unit time.Duration, send func(context.Context, []entry) error) store {
	s.network = network
	to := store{send: send, close: s.close, timeout: duration(s.Timeout, unit), senders: 1, batchBytes: batchBytes}
	if network == "udp" {
		to.batchBytes = datagramBytes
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
	dial := (&net.Dialer{}).DialContext
	if s.TLS && s.network == "tcp" {
		dial = (&tls.Dialer{Config: &tls.Config{ServerName: s.ServerName, InsecureSkipVerify: !s.Verify}}).DialContext
	}
	conn, err := dial(ctx, s.network, s.hostPort())
	if err != nil {
		return err
	}
	ended := make(chan struct{})
	s.conn, s.ended, s.dialled = conn, ended, time.Now()
	// The first write to a connection that the store has closed would succeed. Only a read notices.
	go func() {
		defer close(ended)
		_, _ = io.Copy(io.Discard, conn)
	}()
	return nil
}

func (s *socket) write(ctx context.Context, b []byte) error {
	if err := s.connect(ctx); err != nil {
		return err
	}
	conn := s.conn
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if _, err := conn.Write(b); err != nil {
		s.close()
		return cmp.Or(ctx.Err(), err)
	}
	return nil
}

func (s *socket) close() {
	if s.conn != nil {
		_ = s.conn.Close()
		<-s.ended
		s.conn, s.ended = nil, nil
	}
}

type tcpLogger struct{ socket }

func (c *tcpLogger) open(*origin) store {
	return c.store("tcp", time.Millisecond, func(ctx context.Context, batch []entry) error {
		return c.write(ctx, append(c.array(batch), '\n'))
	})
}

type udpLogger struct{ socket }

func (c *udpLogger) open(*origin) store {
	return c.store("udp", time.Second, func(ctx context.Context, batch []entry) error { return c.write(ctx, c.array(batch)) })
}

type syslog struct {
	socket
	Network string `json:"sock_type"`
}

func (c *syslog) open(*origin) store {
	s := c.store(c.Network, time.Millisecond, c.send)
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
