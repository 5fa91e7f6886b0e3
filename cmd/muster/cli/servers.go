package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

// servers calls one of a target's servers at a time. It moves on to the next when one cannot be
// reached, cannot serve (it has no leader, or is starting) or does not answer: another may still
// be part of a majority.
type servers struct {
	app    *app
	target target
	conns  []*grpc.ClientConn // one for each endpoint; connected when first used

	mu  sync.Mutex
	at  int
	ask int // how often the server was changed
}

var _ grpc.ClientConnInterface = (*servers)(nil)

func (a *app) dial(t target) (*servers, error) {
	s := &servers{app: a, target: t}
	creds := insecure.NewCredentials()
	if t.endpoints[0].tls {
		conf := &tls.Config{MinVersion: tls.VersionTLS12}
		if t.caFile != "" {
			pem, err := os.ReadFile(a.env.path(t.caFile))
			if err != nil {
				return nil, fmt.Errorf("read --ca-file: %w", err)
			}
			conf.RootCAs = x509.NewCertPool()
			if !conf.RootCAs.AppendCertsFromPEM(pem) {
				return nil, usagef("%s contains no PEM certificate", t.caFile)
			}
		}
		if t.certFile != "" {
			pair, err := tls.LoadX509KeyPair(a.env.path(t.certFile), a.env.path(t.keyFile))
			if err != nil {
				return nil, fmt.Errorf("read --cert-file: %w", err)
			}
			conf.Certificates = []tls.Certificate{pair}
		}
		creds = credentials.NewTLS(conf)
	}
	for _, ep := range t.endpoints {
		conn, err := grpc.NewClient("dns:///"+ep.hostport,
			grpc.WithTransportCredentials(creds),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessage)),
			grpc.WithDisableRetry(), // retry below is the one place that retries
			grpc.WithDisableServiceConfig(),
			grpc.WithUserAgent("muster-cli/"+readBuildVersion().Version),
			grpc.WithConnectParams(grpc.ConnectParams{
				Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second},
				MinConnectTimeout: answerTimeout,
			}),
		)
		if err != nil {
			s.close()
			return nil, fmt.Errorf("connect: %w", err)
		}
		s.conns = append(s.conns, conn)
	}
	return s, nil
}

// current returns the server to call, and its turn.
func (s *servers) current() (conn *grpc.ClientConn, turn int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.conns[s.at], s.ask
}

// next moves on to the next server, unless another call has done so since that turn.
func (s *servers) next(turn int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ask == turn {
		s.at, s.ask = (s.at+1)%len(s.conns), turn+1
	}
}

// answerTimeout is how long one of several servers may take to answer before the next is called:
// longer than an election. It doubles each time, as some calls take long.
const answerTimeout = 3 * time.Second

// Invoke implements grpc.ClientConnInterface: it adds the API key and repeats calls where that is
// safe. Every write has a request_id, so a repeated one returns the first answer.
func (s *servers) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	ctx, cancel := context.WithTimeout(ctx, s.app.requestTimeout)
	defer cancel()
	anonymous := ctx
	ctx, err := s.withCaller(ctx)
	if err != nil {
		return err
	}
	wait := answerTimeout
	several := len(s.conns) > 1
	err = s.retry(ctx, func() error {
		conn, _ := s.current()
		attempt, cancel := ctx, context.CancelFunc(func() {})
		if several {
			attempt, cancel = context.WithTimeout(ctx, wait)
		}
		defer cancel()
		err := conn.Invoke(attempt, method, req, reply, opts...)
		if several && status.Code(err) == codes.DeadlineExceeded && ctx.Err() == nil {
			wait *= 2
			return errSilent
		}
		return err
	})
	if status.Code(err) == codes.DeadlineExceeded && !serverAnswered(err) {
		return silent(s.target, s.app.requestTimeout)
	}
	return s.explainUnimplemented(anonymous, method, err)
}

// silent returns the error for no answer within --request-timeout.
func silent(t target, waited time.Duration) error {
	return &failure{err: fmt.Errorf("%s: no response within %s", t, exactDuration(waited)), code: exitTimeout, try: "muster cluster peers; or a longer --request-timeout"}
}

// errSilent: a server accepted a call and did not answer in time.
var errSilent = errors.New("the server did not respond in time")

// NewStream implements grpc.ClientConnInterface. Callers that can resume wrap it in retry.
func (s *servers) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	ctx, err := s.withCaller(ctx)
	if err != nil {
		return nil, err
	}
	conn, _ := s.current()
	return conn.NewStream(ctx, desc, method, opts...)
}

// preferLed selects the first server that has a leader, if any: a server without one may have an
// outdated view of the cluster.
func (c *client) preferLed(ctx context.Context) {
	s := c.servers
	if len(s.conns) == 1 {
		return
	}
	best := -1
	for at := range s.conns {
		answer, err := c.statusAt(ctx, at)
		led := answer.GetLeaderId() != ""
		if led || err == nil && best < 0 {
			best = at
		}
		if led {
			break
		}
	}
	if best >= 0 {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.at = best
	}
}

func (c *client) statusAt(ctx context.Context, at int) (*musterv1.GetClusterStatusResponse, error) {
	ctx, err := c.servers.withCaller(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, min(answerTimeout, c.app.requestTimeout))
	defer cancel()
	return musterv1.NewClusterServiceClient(c.servers.conns[at]).GetClusterStatus(ctx, &musterv1.GetClusterStatusRequest{})
}

func (s *servers) close() {
	for _, conn := range s.conns {
		_ = conn.Close()
	}
}

// How long to repeat a call: an unreachable server may be restarting, and one without a leader has
// one after an election. One that reports how few voters answer has already waited for that.
const (
	retryUnreachable = 3 * time.Second
	retryNoLeader    = 15 * time.Second
)

// retry repeats a call on one server after another, as long as that is safe.
func (s *servers) retry(ctx context.Context, call func() error) error {
	wait, limit := 50*time.Millisecond, retryUnreachable
	said := false
	var refusal error // the last one of a reachable server, which says more than a failed connection
	start := time.Now()
	for attempt := 1; ; attempt++ {
		_, turn := s.current()
		err := call()
		if errors.Is(err, errSilent) {
			limit = retryNoLeader // it may have waited for a leader
			s.next(turn)
			continue // the call's time bounds this
		}
		if !retriable(err) {
			return err
		}
		s.next(turn)
		if serverAnswered(err) {
			refusal = err
			if !majorityLost(err) {
				limit = retryNoLeader
			}
		} else if !unreached(err) && !serverAnswered(refusal) {
			refusal = err
		}
		if attempt%len(s.conns) != 0 {
			continue // all are asked before a pause
		}
		if time.Since(start)+wait > limit {
			return unavailable(s.target, cmp.Or(refusal, err))
		}
		if !said && time.Since(start) > 500*time.Millisecond && s.app.env.StderrTTY {
			said = true
			s.app.say("%s is not responding, retrying ...", s.target)
		}
		timer := time.NewTimer(wait)
		select {
		case <-ctx.Done():
			timer.Stop()
			return unavailable(s.target, cmp.Or(refusal, err))
		case <-timer.C:
		}
		wait = min(2*wait, time.Second)
	}
}
