package behaviour

import (
	"fmt"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// Exchange is a request that a step sent, and what a data plane made of it.
type Exchange struct {
	// Step describes the step.
	Step string
	// URL has the server name as its host, and a port only if the step names one.
	Method, URL string
	// Headers are as `Name: value`, with the Host.
	Headers []string
	// Client is the address that the data plane sees.
	Client string
	// Status is 0 if there was no response.
	Status int
	// BackendPort is that of the backend that responded, and BackendPath the path that it saw, if known.
	BackendPort, BackendPath string
}

// TakeExchanges returns those since the last call. Repeated requests appear once for each outcome. Requests of
// browsers, of gRPC, without a Host, on draining connections, and those that a URL and headers in UTF-8 cannot
// describe are left out.
func (w *World) TakeExchanges() []Exchange {
	all := w.exchanges
	w.exchanges = nil
	return all
}

func (w *World) record(s Step, answers []answer) {
	if s.Browser != "" || s.GRPC != "" || s.Draining || s.Expect.Failed > 0 {
		return
	}
	var outcomes []string
	for _, a := range answers {
		outcome := a.echo.From + strconv.Itoa(a.status)
		if a.sent.host == "" || slices.Contains(outcomes, outcome) {
			continue
		}
		outcomes = append(outcomes, outcome)
		e := w.sentIn(s, a.sent, a.sentHeader)
		if !utf8.ValidString(fmt.Sprint(e)) || e.Method != strings.TrimSpace(e.Method) {
			continue
		}
		e.Status = a.status
		if w.backends[a.echo.From] != nil {
			_, e.BackendPort, _ = net.SplitHostPort(w.backends[a.echo.From].Addr())
			e.BackendPath, _, _ = strings.Cut(a.echo.Path, "?")
		}
		w.exchanges = append(w.exchanges, e)
	}
}

func (w *World) sentIn(s Step, t target, header http.Header) Exchange {
	e := Exchange{Step: s.String(), Method: t.method, Client: "127.0.0.1", Headers: []string{"Host: " + t.host}}
	scheme, server := "http://", "gateway.test"
	if t.tls {
		scheme = "https://"
		server, _, _ = strings.Cut(t.host, ":")
		if s.SNI != "" {
			server = s.SNI
		}
	}
	if s.Port != "" {
		server += ":" + strconv.Itoa(w.ports[s.Port])
	}
	e.URL = scheme + server + t.path
	if preface := strings.Fields(s.Preface); len(preface) > 2 {
		e.Client = preface[2] // PROXY TCP4 source
	} else if s.Client != "" {
		e.Client = s.Client
	}
	if s.WebSocket != "" {
		e.Headers = append(e.Headers, "Connection: Upgrade", "Upgrade: websocket")
	}
	if size := max(len(s.Body), s.BodyBytes); size > 0 && header.Get("Transfer-Encoding") == "" {
		e.Headers = append(e.Headers, "Content-Length: "+strconv.Itoa(size))
	}
	for name, values := range header {
		for _, v := range values {
			e.Headers = append(e.Headers, name+": "+v)
		}
	}
	return e
}
