package dataplane

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/internal/disk"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestReportChanges(t *testing.T) {
	// values has a character for each check: the value, "-" for nothing to report, or "x" for a value while
	// the client is not connected. sent has the value that each check sends, or ".".
	for name, c := range map[string]struct {
		values  string
		answers []codes.Code // of the first calls; later ones succeed
		sent    string
	}{
		"only changes are sent":           {values: "kaabba", sent: ".a.b.a"},
		"nothing to report":               {values: "-a-a", sent: ".a.."},
		"not connected":                   {values: "xxa", sent: "..a"},
		"failed calls are repeated":       {"aaaaa", []codes.Code{codes.Unavailable, codes.NotFound, codes.PermissionDenied}, "aaaa."},
		"a failed call may have effect":   {"abaa", []codes.Code{codes.OK, codes.DeadlineExceeded}, "aba."},
		"the server lacks the method":     {"aab", []codes.Code{codes.Unimplemented}, "a.."},
		"a failure voids the first value": {"akk", []codes.Code{codes.Unavailable}, "ak."},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(len(c.values))*reportInterval+time.Second)
				defer cancel()
				start, sent := time.Now(), []byte(strings.Repeat(".", len(c.values)))
				check := func() int { return int(time.Since(start)/reportInterval) - 1 }
				connected := func() bool { return c.values[check()] != 'x' }
				current := func() *wrapperspb.StringValue {
					if v := c.values[check()]; v != '-' {
						return wrapperspb.String(string(v))
					}
					return nil
				}
				send := func(_ context.Context, req *wrapperspb.StringValue, _ ...grpc.CallOption) (_ any, err error) {
					sent[check()] = req.GetValue()[0]
					if len(c.answers) > 0 {
						err, c.answers = status.Error(c.answers[0], "scripted"), c.answers[1:]
					}
					return nil, err
				}
				reportChanges(ctx, connected, wrapperspb.String("k"), current, send)
				if string(sent) != c.sent {
					t.Errorf("of the values %s it sent %s, want %s", c.values, sent, c.sent)
				}
			})
		})
	}
}

// stalledCalls records unary calls, and answers none.
type stalledCalls struct {
	grpc.ClientConnInterface
	calls chan string
}

func (s stalledCalls) Invoke(ctx context.Context, method string, req, _ any, _ ...grpc.CallOption) error {
	sender := req.(interface {
		GetGroup() string
		GetNode() string
	})
	s.calls <- fmt.Sprintf("%s %s/%s", path.Base(method), sender.GetGroup(), sender.GetNode())
	<-ctx.Done()
	return ctx.Err()
}

func TestClient_ReportsEachFactByItself(t *testing.T) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, private)
	if err != nil {
		t.Fatal(err)
	}
	all := Config{
		RenewTLS: func() (*tls.Config, error) {
			return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}}}}, nil
		},
		FailingDependencies: func() []*musterv1.FailingDependency { return []*musterv1.FailingDependency{{Kind: "redis"}} },
		UpstreamHealth:      func() *musterv1.UpstreamHealth { return &musterv1.UpstreamHealth{} },
	}
	empty := Config{
		RenewTLS:            func() (*tls.Config, error) { return nil, errors.New("unreadable") },
		FailingDependencies: func() []*musterv1.FailingDependency { return nil },
		UpstreamHealth:      func() *musterv1.UpstreamHealth { return nil },
	}
	for name, c := range map[string]struct {
		cfg    Config
		server string
		want   []string
	}{
		"all facts":      {all, "here", []string{"ReportCertificate g/n", "ReportDependencies g/n", "ReportHealth g/n"}},
		"only hostname":  {empty, "here", []string{"ReportHealth g/n"}},
		"not configured": {Config{}, "here", nil},
		"another server": {all, "there", nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute+time.Second)
				defer cancel()
				c.cfg.Group, c.cfg.NodeID = "g", "n"
				client, conn := &Client{cfg: c.cfg, disk: disk.New(""), status: Status{Server: c.server}}, stalledCalls{calls: make(chan string, 100)}
				var tasks sync.WaitGroup
				client.startReports(ctx, &tasks, conn, "here")
				time.Sleep(time.Minute)
				var got []string
				for len(conn.calls) > 0 {
					got = append(got, <-conn.calls)
				}
				tasks.Wait()
				slices.Sort(got)
				if !slices.Equal(got, c.want) {
					t.Errorf("calls %q, want %q", got, c.want)
				}
			})
		})
	}
}
