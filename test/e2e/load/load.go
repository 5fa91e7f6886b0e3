package load

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"
)

// Request is a request that is sent repeatedly.
type Request struct {
	// Name identifies it in reports.
	Name string
	// Addr is where the data plane listens.
	Addr string
	// Host and Path make the URL.
	Host, Path string
	Header     http.Header
	// TLS makes it an https request.
	TLS *tls.Config
	// Want is the expected status; 0 means 200.
	Want int
	// Or is another acceptable status.
	Or int
}

// Report sums up the responses.
type Report struct {
	Sent int
	// Failed counts the requests without an acceptable response.
	Failed int
	// Failures describes the first hundred of them.
	Failures []string
	// Connections counts the connections that were made, except to replace one that the client gave up.
	Connections int
	// Slowest is the longest time an answer took.
	Slowest time.Duration
}

// Load is running load. Its methods are safe for concurrent use.
type Load struct {
	cancel context.CancelFunc
	wg     sync.WaitGroup
	began  time.Time

	mu     sync.Mutex
	report Report
}

// Start sends each request an interval after the last answer, over one connection each, until
// Stop or the end of ctx.
func Start(ctx context.Context, interval time.Duration, requests ...Request) *Load {
	ctx, cancel := context.WithCancel(ctx)
	l := &Load{cancel: cancel, began: time.Now()}
	for _, r := range requests {
		l.wg.Go(func() { l.repeat(ctx, interval, r) })
	}
	return l
}

// Stop ends the load, waits for pending requests and returns the final report.
func (l *Load) Stop() Report {
	l.cancel()
	l.wg.Wait()
	return l.Report()
}

// Report returns the report so far.
func (l *Load) Report() Report {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.report
	r.Failures = append([]string(nil), r.Failures...)
	return r
}

func (l *Load) repeat(ctx context.Context, interval time.Duration, r Request) {
	var (
		dialer net.Dialer
		// On a busy machine, net/http closes a good connection if its writing goroutine is 50 ms late.
		pooled, gaveUp atomic.Bool
	)
	trace := &httptrace.ClientTrace{PutIdleConn: func(error) { pooled.Store(true) }}
	transport := &http.Transport{
		TLSClientConfig: r.TLS,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			if !gaveUp.Swap(false) {
				l.mu.Lock()
				l.report.Connections++
				l.mu.Unlock()
			}
			return dialer.DialContext(ctx, network, r.Addr)
		},
		MaxIdleConnsPerHost: 1,
		// Without a limit, the transport would open a second connection whenever the first is
		// late to become idle, and Connections would count that.
		MaxConnsPerHost: 1,
	}
	defer transport.CloseIdleConnections()
	scheme := "http"
	if r.TLS != nil {
		scheme = "https"
	}
	want := r.Want
	if want == 0 {
		want = http.StatusOK
	}
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		began := time.Now()
		// A pending request is finished after Stop.
		err := once(httptrace.WithClientTrace(context.WithoutCancel(ctx), trace), transport, scheme+"://"+r.Host+r.Path, r.Header, want, r.Or)
		gaveUp.Store(!pooled.Swap(false) && err == nil && r.Header.Get("Connection") != "close")
		l.note(r, began, err)
		ticker.Reset(interval) // after a slow answer the next tick is due at once
	}
}

func once(ctx context.Context, transport *http.Transport, url string, header http.Header, want, or int) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	if header != nil {
		req.Header = header.Clone()
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	if resp.StatusCode != want && (or == 0 || resp.StatusCode != or) {
		return fmt.Errorf("status %d, want %d: %.200s", resp.StatusCode, want, body)
	}
	if resp.Close && header.Get("Connection") != "close" {
		return errors.New("the data plane asked for the connection to be closed")
	}
	return nil
}

func (l *Load) note(r Request, began time.Time, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.report.Sent++
	l.report.Slowest = max(l.report.Slowest, time.Since(began))
	if err == nil {
		return
	}
	l.report.Failed++
	if len(l.report.Failures) < 100 {
		l.report.Failures = append(l.report.Failures, fmt.Sprintf("%s after %v: %v", r.Name, began.Sub(l.began).Round(time.Millisecond), err))
	}
}
