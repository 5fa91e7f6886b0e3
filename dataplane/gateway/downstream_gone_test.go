package gateway

import (
	"bytes"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	bufferv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/buffer/v3"
	faultv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/fault/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// listenerWith returns the listener `http`, with a first filter that is on for all requests.
func listenerWith(filter proto.Message, edit func(*hcmv3.HttpConnectionManager)) named {
	m, l := connectionManager(), httpListener()
	m.HttpFilters = append([]*hcmv3.HttpFilter{{Name: "first", ConfigType: &hcmv3.HttpFilter_TypedConfig{TypedConfig: pack(filter)}}}, m.HttpFilters...)
	edit(m)
	l.FilterChains[0].Filters[1].ConfigType = &listenerv3.Filter_TypedConfig{TypedConfig: pack(m)}
	return res("http", l)
}

func TestServe_AHalfCloseDoesNotSkipAWait(t *testing.T) {
	node := echo(t, "a")
	l := newLab(t, append(edsCluster("a", node.Listener.Addr().String()), catchAll(to("/", "a")))...)
	var logged bytes.Buffer
	l.gw.requestLogs.access = l.gw.cfg.Logs.Stream("test", &logged)
	l.do(http.MethodGet, "/") // leaves an idle connection to the node
	l.apply(listenerWith(fromJSON(&faultv3.HTTPFault{}, `{"delay":{"fixedDelay":"3600s","percentage":{"numerator":100}}}`), func(m *hcmv3.HttpConnectionManager) {
		m.AccessLog = logTo(t, map[string]any{"is": "%RESPONSE_CODE% %RESPONSE_FLAGS%"})
	}))
	requests := []string{
		"DELETE / HTTP/1.1\r\nHost: a.test\r\n\r\n",
		"POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 1\r\n\r\nx",
		"DELETE http://a.test/ HTTP/1.1\r\nHost: a.test\r\n\r\n", // not for the fast path
	}
	for _, request := range requests {
		conn, err := net.Dial("tcp", strings.TrimPrefix(l.base, "http://"))
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.SetDeadline(time.Now().Add(30 * time.Second)) // failures show below
		_, _ = io.WriteString(conn, request)
		_ = conn.(*net.TCPConn).CloseWrite()
		if got, err := io.ReadAll(conn); len(got) > 0 || err != nil {
			t.Errorf("%q: got %q and %v", request, got, err)
		}
		_ = conn.Close()
	}
	node.Close() // waits for its handlers
	if n := node.Config.Handler.(*countingHandler).n.Load() - 1; n > 0 {
		t.Errorf("%d requests reached the node without their delay", n)
	}
	l.gw.requestLogs.flush()
	if strings.Count(logged.String(), "499 DC") != len(requests) {
		t.Errorf("the log has %s", &logged)
	}
}

func TestServe_AnswersAClientWhoseHeldBodyStalls(t *testing.T) {
	t.Parallel()
	l := newLab(t, append(edsCluster("a", echo(t, "a").Listener.Addr().String()), catchAll(to("/", "a")))...)
	l.apply(listenerWith(&bufferv3.Buffer{MaxRequestBytes: wrapperspb.UInt32(100)}, func(m *hcmv3.HttpConnectionManager) {
		m.StreamIdleTimeout = durationpb.New(10 * time.Millisecond)
	}))
	if got := l.raw("POST / HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n").status; got != http.StatusRequestTimeout {
		t.Errorf("status %d", got)
	}
}
