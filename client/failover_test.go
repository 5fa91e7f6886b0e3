package client_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/ports"
)

func descriptionOf(t *testing.T, c *client.Client, username string) (description string, revision uint64) {
	t.Helper()
	resp := patiently(t, func() (*musterv1.GetResourceResponse, error) {
		return musterv1.NewAdminServiceClient(c).GetResource(t.Context(), &musterv1.GetResourceRequest{
			Group: "edge", Key: &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_CONSUMER, Id: username},
		})
	})
	return resp.GetResource().GetResource().GetConsumer().GetDesc(), resp.GetRevision()
}

// Somebody else overwrites the object between the commit and the retry. A second execution would undo that.
func TestCommit_LostResponseIsNotAppliedTwice(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	cut := func(_ context.Context, p *proxy) { p.cut() }
	for name, test := range map[string]struct {
		servers, padding int
		method           string
		lose             func(context.Context, *proxy)
	}{
		"the connection breaks":     {2, 0, "Commit", cut},
		"the response never comes":  {2, 0, "Commit", func(ctx context.Context, _ *proxy) { <-ctx.Done() }},
		"a transaction is in parts": {2, 130, "CommitInParts", cut},
		"there is only one address": {1, 0, "Commit", cut},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m, direct := startOne(t)
			theirs := objects(t, "consumers: [{username: a, description: theirs}]")
			var once sync.Once
			before := func(ctx context.Context, p *proxy, method string) {
				if !strings.HasSuffix(method, "/"+test.method) {
					return
				}
				once.Do(func() {
					if _, err := direct.Apply(t.Context(), "edge", theirs, client.Options{}); err != nil {
						t.Error(err)
					}
					test.lose(ctx, p)
				})
			}
			var addrs []string
			for range test.servers {
				addrs = append(addrs, startProxy(t, m.addr, before))
			}
			ours := objects(t, "consumers: [{username: a, description: ours}]")
			for i := range test.padding {
				ours = append(ours, &musterv1.Resource{Kind: &musterv1.Resource_Consumer{
					Consumer: &musterv1.Consumer{Username: fmt.Sprint("p", i), Desc: strings.Repeat("d", 60000)},
				}})
			}
			req := &musterv1.CommitRequest{Group: "edge", Changes: puts(ours), Message: "ours"}
			if test.servers == 1 || test.padding > 0 {
				req.RequestId = "ours" // on a busy machine the time for retries may be over, and the test repeats the call
			}
			c := dial(t, addrs...)
			resp := patiently(t, func() (*musterv1.CommitResponse, error) { return c.Commit(t.Context(), req) })
			if got := results(resp); !strings.HasPrefix(got, "r1 [consumer/a CREATED") || len(resp.GetChanges()) != len(ours) {
				t.Errorf("the response is %s", got)
			}
			if description, revision := descriptionOf(t, direct, "a"); description != "theirs" || revision != 2 {
				t.Errorf("the group has %q at r%d", description, revision)
			}
		})
	}
}

func TestInvoke_AddsARequestID(t *testing.T) {
	t.Parallel()
	m, _ := startOne(t)
	var once sync.Once
	before := func(_ context.Context, p *proxy, _ string) { once.Do(p.cut) }
	c := dial(t, startProxy(t, m.addr, before), startProxy(t, m.addr, before))
	req := &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "new", Name: "new"}}
	if _, err := musterv1.NewAdminServiceClient(c).CreateGroup(t.Context(), req); err != nil {
		t.Errorf("the retry: %v", err)
	}
	if _, err := musterv1.NewAdminServiceClient(c).CreateGroup(t.Context(), req); !errors.Is(err, client.ErrConflict) {
		t.Errorf("a second call with the same request: %v", err)
	}
}

// The leader commits and stops before its response arrives. The next leader must know the request.
func TestCommit_LeaderStopsAfterTheCommit(t *testing.T) {
	t.Parallel()
	all := startThree(t)
	var once sync.Once
	before := func(_ context.Context, p *proxy, method string) {
		if strings.HasSuffix(method, "/Commit") {
			once.Do(func() { p.cut(); _ = all[0].stop() }) // the cleanup reports the error
		}
	}
	var addrs []string
	for _, m := range all {
		addrs = append(addrs, startProxy(t, m.addr, before))
	}
	c := dial(t, addrs...)
	for i := range uint64(3) {
		req := &musterv1.CommitRequest{
			Group: "edge", ExpectedRevision: &i, RequestId: fmt.Sprint(i), Changes: puts(objects(t, "consumers: [{username: u%d}]", i)),
		}
		resp := patiently(t, func() (*musterv1.CommitResponse, error) { return c.Commit(t.Context(), req) })
		if got, want := results(resp), fmt.Sprintf("r%d [consumer/u%d CREATED]", i+1, i); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestClient_LeavesABadFirstAddress(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	m, _ := startOne(t)
	none := uint32(0)
	for name, first := range map[string]func(*testing.T) string{
		"refuses connections": func(t *testing.T) string { return ports.Addr(t) },
		"never shakes hands":  func(t *testing.T) string { return listen(t).Addr().String() },
		"never responds": func(t *testing.T) string {
			return startProxy(t, m.addr, func(ctx context.Context, _ *proxy, _ string) { <-ctx.Done() })
		},
	} {
		t.Run(name+", unary", func(t *testing.T) {
			t.Parallel()
			c := dial(t, first(t), m.addr)
			if _, err := c.List(t.Context(), &musterv1.ListResourcesRequest{Group: "edge"}); err != nil {
				t.Error(err)
			}
		})
		t.Run(name+", stream", func(t *testing.T) {
			t.Parallel()
			c := dial(t, first(t), m.addr)
			if last, err := c.Wait(t.Context(), &musterv1.WaitRequest{Group: "edge", MinDataPlanes: &none}, nil); !last.GetDone() {
				t.Errorf("%v, %v", last, err)
			}
		})
	}
}

func TestClient_WithoutServers(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	addr := ports.Addr(t)
	c := dial(t, addr)
	_, err := c.List(t.Context(), &musterv1.ListResourcesRequest{Group: "edge"})
	if !errors.Is(err, client.ErrUnavailable) || !strings.HasPrefix(err.Error(), addr+" cannot be reached") {
		t.Errorf("got %v", err)
	}
	c.Close()
	if _, err := c.List(t.Context(), &musterv1.ListResourcesRequest{Group: "edge"}); !errors.Is(err, context.Canceled) {
		t.Errorf("after Close: %v", err)
	}
}

// The revision of a wait is the one at its beginning, also at the next server.
func TestWait_ContinuesAtTheNextServer(t *testing.T) {
	t.Parallel()
	all := startThree(t)
	others := dial(t, all[1].addr, all[2].addr)
	apply := func(name string) {
		patiently(t, func() (*musterv1.CommitResponse, error) {
			return others.Apply(t.Context(), "edge", objects(t, "consumers: [{username: %s}]", name), client.Options{})
		})
	}
	apply("first")
	var once sync.Once
	last, err := dial(t, all[0].addr, all[1].addr, all[2].addr).Wait(t.Context(), &musterv1.WaitRequest{Group: "edge"}, func(*musterv1.WaitResponse) {
		once.Do(func() {
			_ = all[0].stop() // the cleanup reports the error
			apply("second")
			subscribe(t, all[1], accept)
		})
	})
	if err != nil || last.GetRevision() != 1 || last.GetAcked() != 1 {
		t.Errorf("%v, %v", last, err)
	}
}
