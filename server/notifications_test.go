package server

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

func TestNotifications_OfRefusalsSurviveAChangeOfLeader(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var got []string
	hook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var e struct {
			Event    string
			Refusals []struct{ Object string }
		}
		_ = json.NewDecoder(r.Body).Decode(&e) // a failure shows in the comparison
		mu.Lock()
		defer mu.Unlock()
		got = append(got, fmt.Sprint(e.Event, e.Refusals))
	}))
	t.Cleanup(hook.Close)
	expect := func(want ...string) {
		t.Helper()
		testwait.Until(t, fmt.Sprint("the webhook has ", want), func() bool {
			mu.Lock()
			defer mu.Unlock()
			return len(got) >= len(want)
		})
		mu.Lock()
		defer mu.Unlock()
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
	c := startTrio(t, func(cfg *Config) { cfg.RolloutWebhookHosts = []string{hook.URL} })
	leader, followers := c.leader(), c.followers()
	n := followers[0]
	if _, err := n.admin.CreateGroup(n.ctx(), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "g", Notifications: &musterv1.Notifications{Url: hook.URL}}}); err != nil {
		t.Fatal(err)
	}
	n.commit("g", put(serviceOf("good", 1)))
	for i, f := range followers {
		testwait.Until(t, "the group is there", func() bool { _, ok := f.srv.State().Group("g"); return ok })
		f.dataPlane(fmt.Sprint("dp-", i), "g", func(a *adsClient, _ *corev3.Node) {
			a.refuse = func(typeURL string, r *discoveryv3.Resource) string {
				if typeURL == wire.ClusterType && strings.Contains(r.GetName(), "bad") {
					return "no"
				}
				return ""
			}
		})
	}
	n.commit("g", put(serviceOf("bad-1", 1)))
	expect("config.refused[{service/bad-1}]")
	testwait.Until(t, "the delivery is recorded", func() bool {
		g, _ := n.srv.State().Group("g")
		return len(g.Meta().GetNotifications().GetCursor().GetRefusals()) == 1
	})

	if err := c.nodes[leader].stop(); err != nil {
		t.Fatal(err)
	}
	c.nodes[leader] = nil
	c.nodes[c.leader()].commit("g", put(serviceOf("bad-2", 1)))
	expect("config.refused[{service/bad-1}]", "config.refused[{service/bad-2}]")
}
