package e2e

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"golang.org/x/sync/errgroup"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// xdsLink stands between an Envoy and its server. It passes on one response at a time, and calls a function before it passes on the answer.
type xdsLink struct {
	discoveryv3.UnimplementedAggregatedDiscoveryServiceServer
	addr     string
	server   discoveryv3.AggregatedDiscoveryServiceClient
	answered func(context.Context)
	running  sync.WaitGroup

	mu    sync.Mutex
	fault linkFault
	log   []string           // of the responses since the last injected fault
	cut   context.CancelFunc // ends the current stream; nil before the first
	// up is closed while Envoy may connect.
	up chan struct{}
}

// linkFault is what an xdsLink does to the next change. The zero value is nothing.
type linkFault struct {
	// away keeps Envoy from the server until reconnect is called.
	away bool
	// cutAfter ends the stream after so many responses.
	cutAfter int
	// refuse is a type of which Envoy seems to refuse two responses, without getting them.
	refuse  string
	refused int
}

func startLink(t *testing.T, server string, answered func(context.Context)) *xdsLink {
	t.Helper()
	conn, err := grpc.NewClient(server, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	ln, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := &xdsLink{addr: ln.Addr().String(), server: discoveryv3.NewAggregatedDiscoveryServiceClient(conn), answered: answered, up: make(chan struct{})}
	close(l.up)
	srv := grpc.NewServer(grpc.WaitForHandlers(true))
	discoveryv3.RegisterAggregatedDiscoveryServiceServer(srv, l)
	l.running.Go(func() { _ = srv.Serve(ln) })
	t.Cleanup(func() {
		srv.Stop()
		l.running.Wait()
		_ = conn.Close()
	})
	return l
}

func (l *xdsLink) inject(f linkFault) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fault, l.log = f, nil
	if f.away {
		l.up = make(chan struct{})
		l.cut()
	}
}

func (l *xdsLink) reconnect() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.fault.away {
		l.fault.away = false
		close(l.up)
	}
}

// finish ends the fault, and describes the responses since its start.
func (l *xdsLink) finish() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fault = linkFault{}
	return l.log
}

// next says what happens to a response.
func (l *xdsLink) next(resp xdsResponse) (refuse, cut bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	typeURL := resp.GetTypeUrl()
	line := typeURL[strings.LastIndex(typeURL, ".")+1:] + " " + resp.GetNonce()
	if delta, is := resp.(*discoveryv3.DeltaDiscoveryResponse); is {
		for _, r := range delta.GetResources() {
			line += " " + r.GetName() + "@" + r.GetVersion()
		}
	}
	l.log = append(l.log, line)
	if l.fault.refuse == typeURL && l.fault.refused < 2 {
		l.fault.refused++
		return true, false
	}
	l.fault.cutAfter--
	return false, l.fault.cutAfter == 0
}

// DeltaAggregatedResources implements the service.
func (l *xdsLink) DeltaAggregatedResources(envoy discoveryv3.AggregatedDiscoveryService_DeltaAggregatedResourcesServer) error {
	return forward(l, envoy, l.server.DeltaAggregatedResources, func(r *discoveryv3.DeltaDiscoveryResponse, _ *discoveryv3.DeltaDiscoveryRequest) *discoveryv3.DeltaDiscoveryRequest {
		return &discoveryv3.DeltaDiscoveryRequest{TypeUrl: r.GetTypeUrl(), ResponseNonce: r.GetNonce(), ErrorDetail: &rpcstatus.Status{Message: "refused by the link"}}
	})
}

// StreamAggregatedResources implements the service.
func (l *xdsLink) StreamAggregatedResources(envoy discoveryv3.AggregatedDiscoveryService_StreamAggregatedResourcesServer) error {
	return forward(l, envoy, l.server.StreamAggregatedResources, func(r *discoveryv3.DiscoveryResponse, last *discoveryv3.DiscoveryRequest) *discoveryv3.DiscoveryRequest {
		return &discoveryv3.DiscoveryRequest{
			TypeUrl: r.GetTypeUrl(), ResponseNonce: r.GetNonce(), VersionInfo: last.GetVersionInfo(), ResourceNames: last.GetResourceNames(),
			ErrorDetail: &rpcstatus.Status{Message: "refused by the link"},
		}
	})
}

type (
	xdsRequest interface {
		GetTypeUrl() string
		GetResponseNonce() string
	}
	xdsResponse interface {
		GetTypeUrl() string
		GetNonce() string
	}
	xdsPeer[Out, In any] interface {
		Send(Out) error
		Recv() (In, error)
		Context() context.Context
	}
)

// answerWait bounds the wait for an answer that Envoy holds back until it has other responses.
const answerWait = 300 * time.Millisecond

var errLinkCut = errors.New("the link has cut the stream")

// forward passes on one stream. refusal gets a response and the last request of its type.
func forward[Req xdsRequest, Resp xdsResponse, Server xdsPeer[Req, Resp]](
	l *xdsLink, envoy xdsPeer[Resp, Req], open func(context.Context, ...grpc.CallOption) (Server, error), refusal func(Resp, Req) Req,
) error {
	ctx, cut := context.WithCancel(envoy.Context())
	defer cut()
	l.mu.Lock()
	up := l.up
	l.cut = cut
	l.mu.Unlock()
	select {
	case <-up:
	case <-ctx.Done():
	}
	running, ctx := errgroup.WithContext(ctx)
	server, err := open(ctx)
	if err != nil {
		return err
	}
	requests, responses := make(chan Req), make(chan Resp)
	l.running.Go(func() { _ = receive(ctx, envoy.Recv, requests) }) // it ends only after this handler
	running.Go(func() error { return receive(ctx, server.Recv, responses) })
	running.Go(func() (err error) {
		last := map[string]Req{}
		var awaited string
		var overdue <-chan time.Time
		for next, cutting := responses, false; err == nil; {
			select {
			case req := <-requests:
				last[req.GetTypeUrl()] = req
				if awaited != "" && req.GetResponseNonce() == awaited {
					l.answered(ctx)
					next, awaited, overdue = responses, "", nil
				}
				if cutting && awaited == "" {
					return errLinkCut
				}
				err = server.Send(req)
			case resp := <-next:
				var refuse bool
				if refuse, cutting = l.next(resp); refuse {
					err = server.Send(refusal(resp, last[resp.GetTypeUrl()]))
					continue
				}
				next, awaited, overdue = nil, resp.GetNonce(), time.After(answerWait)
				err = envoy.Send(resp)
			case <-overdue:
				next, awaited, overdue = responses, "", nil
			case <-ctx.Done():
				return errLinkCut
			}
		}
		return err
	})
	return running.Wait()
}

func receive[T any](ctx context.Context, recv func() (T, error), to chan<- T) error {
	for {
		message, err := recv()
		if err != nil {
			return err
		}
		select {
		case to <- message:
		case <-ctx.Done():
			return errLinkCut
		}
	}
}
