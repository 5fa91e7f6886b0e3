//go:build e2e

package e2e

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/test/e2e/internal/rawhttp"
)

// rawExchange is a request through a proxy, and the part that the node plays in it.
type rawExchange struct {
	client  string // h1, tls or h2
	request rawhttp.Head
	send    bodySender // nil without a body
	// respond is the node's part, and returns what the node has seen. It is nil if no node gets the request.
	respond func(rawhttp.Stream, rawhttp.Head) string
	// paused is rawhttp.Protocol.Paused, at a distance of 200 ms.
	paused func()
	// duration is how long the exchange may take beyond hangTimeout.
	duration time.Duration

	// The results of run.
	response rawhttp.Head
	received int64

	arrive  sync.Once
	reached chan struct{}
	seen    chan string
}

// bodySender writes a request's body. It may call awaitNode, which returns when the node has the head.
type bodySender func(s rawhttp.Stream, awaitNode func() error) error

// errGaveUp is the result of a send whose client does not wait for the response.
var errGaveUp = errors.New("the client gave up")

// rawNode finds the exchange of each request.
type rawNode struct{ exchanges sync.Map }

func (n *rawNode) handle(s rawhttp.Stream, h rawhttp.Head) {
	id, _ := h.Get("X-Exchange")
	found, ok := n.exchanges.Load(id)
	if !ok {
		s.Stop()
		return
	}
	x := found.(*rawExchange)
	x.arrive.Do(func() { close(x.reached) })
	select {
	case x.seen <- x.respond(s, h):
	default: // the proxy has sent the request again
	}
}

// run returns the aspects "client" and "node". The client sends its whole request before it reads, as many do.
func (n *rawNode) run(p *proxy, x *rawExchange) aspects {
	id := rand.Text()
	x.reached, x.seen = make(chan struct{}), make(chan string, 1)
	if x.respond == nil {
		close(x.reached)
	} else {
		n.exchanges.Store(id, x)
	}
	x.request.Fields = append([]rawhttp.Field{{Name: "Host", Value: "a.test"}, {Name: "X-Exchange", Value: id}}, x.request.Fields...)
	x.request.Last = x.send == nil
	ctx, cancel := context.WithTimeout(context.Background(), hangTimeout+x.duration)
	defer cancel()

	got := aspects{"client": x.exchange(ctx, p), "node": "nothing"}
	select {
	case <-x.reached:
	default:
		return got
	}
	if x.respond != nil {
		select {
		case got["node"] = <-x.seen:
		case <-ctx.Done():
			got["node"] = hang
		}
	}
	return got
}

// exchange is the client's part. It returns the status of a complete response, "cut" or hang.
func (x *rawExchange) exchange(ctx context.Context, p *proxy) string {
	addr, protocol := p.http, rawhttp.Protocol{HTTP2: x.client == "h2", RoundTrip: 200 * time.Millisecond, Paused: x.paused}
	if alpn := map[string]string{"tls": "http/1.1", "h2": "h2"}[x.client]; alpn != "" {
		addr, protocol.TLS = p.https, &tls.Config{ServerName: "a.test", RootCAs: authority.Pool(), NextProtos: []string{alpn}}
	}
	deadline, _ := ctx.Deadline()
	s, hangUp, err := rawhttp.Dial(addr, protocol, deadline)
	if err != nil {
		return err.Error()
	}
	defer hangUp()
	awaitNode := func() error {
		select {
		case <-x.reached:
			return nil
		case <-ctx.Done():
			return os.ErrDeadlineExceeded
		}
	}
	if err = s.WriteHead(x.request); err == nil && x.send != nil {
		if err = x.send(s, awaitNode); errors.Is(err, rawhttp.ErrReset) {
			err = nil // RFC 9113, 8.1: a complete response can precede the reset
		}
	}
	for err == nil && x.response.Status < 200 && x.response.Status != 101 {
		x.response, err = s.ReadHead()
	}
	if err == nil {
		x.received, err = io.Copy(io.Discard, s)
	}
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return hang
	case err != nil:
		return "cut"
	}
	return strconv.Itoa(x.response.Status)
}

func withLength(n int, more ...rawhttp.Field) []rawhttp.Field {
	return append([]rawhttp.Field{{Name: "Content-Length", Value: strconv.Itoa(n)}}, more...)
}

func sendBytes(n int) bodySender {
	return func(s rawhttp.Stream, _ func() error) error {
		piece := make([]byte, min(n, 64<<10))
		for left := n; left > 0; left -= len(piece) {
			if _, err := s.Write(piece[:min(left, len(piece))]); err != nil {
				return err
			}
		}
		return s.End()
	}
}

// sendStreamed sends a piece, waits until the node has the head, and calls then. Without the wait, a proxy
// could have the whole body and add a length.
func sendStreamed(then func(rawhttp.Stream) error) bodySender {
	return func(s rawhttp.Stream, awaitNode func() error) error {
		if _, err := io.WriteString(s, "first"); err != nil {
			return err
		}
		if err := awaitNode(); err != nil {
			return err
		}
		return then(s)
	}
}

// framing describes how a request announces its body.
func framing(h rawhttp.Head) string {
	if length, ok := h.Get("Content-Length"); ok {
		return "length " + length
	}
	if h.Last {
		return "no body"
	}
	return "no length"
}

// readRequest reads the body, and describes it.
func readRequest(s rawhttp.Stream, h rawhttp.Head) string {
	n, err := io.Copy(io.Discard, s)
	if err != nil {
		return framing(h) + ", cut"
	}
	return fmt.Sprintf("%s, %d bytes", framing(h), n)
}

// writeResponse sends a complete response. Its errors show at the client.
func writeResponse(s rawhttp.Stream, status int, body string, fields ...rawhttp.Field) {
	if err := s.WriteHead(rawhttp.Head{Status: status, Fields: fields, Last: body == ""}); err == nil && body != "" {
		_, _ = io.WriteString(s, body)
		_ = s.End()
	}
}

func answerLast(s rawhttp.Stream, h rawhttp.Head) string {
	defer writeResponse(s, 200, "ok", withLength(2)...)
	return readRequest(s, h)
}

// nodeEndings are the ways in which a node ends an exchange. Those that end in -last read the whole body first.
func nodeEndings() map[string]func(rawhttp.Stream, rawhttp.Head) string {
	return map[string]func(rawhttp.Stream, rawhttp.Head) string{
		"answers-last": answerLast,
		"refuses-last": func(s rawhttp.Stream, h rawhttp.Head) string {
			defer writeResponse(s, 413, "no")
			return readRequest(s, h)
		},
		"dies-last": func(s rawhttp.Stream, h rawhttp.Head) string {
			defer s.Conn().Close()
			return readRequest(s, h)
		},
		"answers-first": func(s rawhttp.Stream, h rawhttp.Head) string {
			writeResponse(s, 200, "ok")
			readRequest(s, h) // ends when the proxy stops sending
			return framing(h)
		},
		"refuses-first": func(s rawhttp.Stream, h rawhttp.Head) string {
			writeResponse(s, 413, "no", withLength(2, rawhttp.Field{Name: "Connection", Value: "close"})...)
			if !h.Last {
				s.Stop()
			}
			return framing(h)
		},
		"dies-first": func(s rawhttp.Stream, h rawhttp.Head) string {
			_ = s.Conn().Close()
			return framing(h)
		},
		"dies-responding": func(s rawhttp.Stream, h rawhttp.Head) string {
			_ = s.WriteHead(rawhttp.Head{Status: 200})
			_, _ = io.WriteString(s, "half")
			_ = s.Conn().CloseWrite() // a reset could overtake the response
			readRequest(s, h)
			return framing(h)
		},
		"plugin-refuses": nil,
	}
}

// endingLanes crosses the protocols of client and node, the request's body and the end of the exchange.
func (m *nginxMatrix) endingLanes() (lanes []lane) {
	const large = 12 << 20
	bodies := []struct {
		name, method string
		fields       []rawhttp.Field
		send         bodySender
	}{
		{"none", "GET", nil, nil},
		{"zero", "DELETE", withLength(0), nil},
		{"small", "POST", withLength(11), sendBytes(11)},
		{"large", "POST", withLength(large), sendBytes(large)},
		{"unsized", "POST", nil, sendStreamed(rawhttp.Stream.End)},
		{"open", "POST", nil, sendStreamed(func(rawhttp.Stream) error { return nil })},
		{"aborted", "POST", nil, sendStreamed(func(rawhttp.Stream) error { return errGaveUp })},
	}
	endings, node := nodeEndings(), &rawNode{}
	m.route(nginxRoute{name: "guarded", scheme: "http", nodes: []string{m.node(false, nil, node.handle)}, options: "plugins: {key-auth: {}},", directives: "return 401;"})
	for _, client := range []string{"h1", "tls", "h2"} {
		for protocol, scheme := range map[string]string{"h1": "http", "tls": "https", "h2": "grpc"} {
			route, security := client+"-"+protocol, map[string]*tls.Config{"tls": m.tls}[protocol]
			m.route(nginxRoute{name: route, scheme: scheme, nodes: []string{m.node(protocol == "h2", security, node.handle)}})
			var cells lane
			for _, body := range bodies {
				for ending, respond := range endings {
					last, target := strings.HasSuffix(ending, "-last"), "/"+route+"/"
					if (body.name == "open" && last) || (body.name == "aborted" && ending != "answers-last") || (respond == nil && protocol != "h1") {
						continue // both sides would wait, or the cell would repeat another
					}
					if respond == nil {
						target = "/guarded/"
					}
					cells = append(cells, cell{strings.Join([]string{client, protocol, body.name, ending}, "/"), func(p *proxy) aspects {
						head := rawhttp.Head{Method: body.method, Target: target, Fields: body.fields}
						return node.run(p, &rawExchange{client: client, request: head, send: body.send, respond: respond})
					}})
				}
			}
			slices.SortFunc(cells, func(a, b cell) int { return strings.Compare(a.name, b.name) })
			lanes = append(lanes, cells)
		}
	}
	return lanes
}
