package admin

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/openid"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/server/fleet"
)

// discoveryTest is a group g, and a provider whose document names a host, or fails without one.
type discoveryTest struct {
	*harness
	url   string
	id    string // of the plugin config
	host  atomic.Value
	calls atomic.Int64
}

func newDiscoveryTest(t *testing.T, allowed bool) *discoveryTest {
	d := &discoveryTest{harness: newHarness(t), id: "p"}
	d.host.Store("public.test")
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		d.calls.Add(1)
		if d.host.Load() == "" || strings.Contains(r.URL.Path, "/broken/") {
			w.WriteHeader(http.StatusBadGateway)
		}
		fmt.Fprint(w, strings.ReplaceAll(openid.Placeholder, "provider.invalid", d.host.Load().(string)))
	}))
	t.Cleanup(provider.Close)
	d.url, d.svc.cfg.Plugins = provider.URL+"/realms/r/.well-known/openid-configuration", plugin.Set()
	if allowed {
		d.svc.cfg.DiscoveryHosts = []string{provider.URL}
	}
	d.store.commit(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Name: "g", Level: state.GroupLevel}}})
	return d
}

// apply commits a plugin config and returns the warnings, one on each line.
func (d *discoveryTest) apply(dryRun bool, fields map[string]any) string {
	d.t.Helper()
	config, err := structpb.NewStruct(fields)
	if err != nil {
		d.t.Fatal(err)
	}
	r := &musterv1.Resource{Kind: &musterv1.Resource_PluginConfig{PluginConfig: &musterv1.PluginConfig{Id: d.id, Plugins: map[string]*structpb.Struct{openid.Plugin: config}}}}
	tx, err := d.svc.commitOf(d.t.Context(), &musterv1.CommitRequest{Group: "g", DryRun: dryRun, Changes: []*musterv1.Change{put(r)}})
	if err != nil {
		d.t.Fatal(err)
	}
	resp, err := d.svc.write(d.t.Context(), tx)
	if err != nil {
		d.t.Fatal(err)
	}
	var text strings.Builder
	for _, w := range resp.GetWarnings() {
		fmt.Fprintf(&text, "%s: %s\n", w.GetField(), w.GetMessage())
	}
	return text.String()
}

func (d *discoveryTest) login(dryRun bool) string {
	d.t.Helper()
	return d.apply(dryRun, map[string]any{"discovery": d.url, "client_id": "a", "client_secret": "b", "token_endpoint": "http://inner.test/token"})
}

func (d *discoveryTest) wantServed(field, want string) {
	d.t.Helper()
	g, _ := d.store.State().Group("g")
	e, _ := g.View().Get(resource.Key{Kind: musterv1.Kind_KIND_PLUGIN_CONFIG, ID: "p"})
	if got := openid.Config(e.Served())[field].GetStringValue(); got != want {
		d.t.Errorf("%s is %q, want %q", field, got, want)
	}
}

func TestDiscovery_IsReadOnWriteAndAgain(t *testing.T) {
	d := newDiscoveryTest(t, true)
	for _, dryRun := range []bool{true, false} {
		if warnings := d.login(dryRun); strings.Contains(warnings, "was not read") {
			t.Error(warnings)
		}
	}
	d.wantServed("authorization_endpoint", "https://public.test/authorize")
	d.wantServed("token_endpoint", "http://inner.test/token")

	applied := d.store.applied
	if err := d.svc.RefreshDocuments(t.Context()); err != nil || d.store.applied != applied {
		t.Errorf("an unchanged document: %v, %d commits", err, d.store.applied-applied)
	}
	d.host.Store("moved.test")
	if err := d.svc.RefreshDocuments(t.Context()); err != nil {
		t.Fatal(err)
	}
	d.wantServed("jwks_uri", "https://moved.test/keys")

	d.host.Store("")
	wantText(t, d.svc.RefreshDocuments(t.Context()), "temporarily unavailable: status 502")
	d.wantServed("jwks_uri", "https://moved.test/keys")
	if failing := d.fleet.Dependencies().Failing(); len(failing) != 1 || failing[0].GetGroup() != "g" || !strings.Contains(failing[0].GetCause(), "502") {
		t.Errorf("failing dependencies: %v", failing)
	}
}

func TestDiscovery_AWriteSucceedsWhileTheProviderIsDown(t *testing.T) {
	d := newDiscoveryTest(t, true)
	d.host.Store("")
	if warnings := d.login(false); !strings.Contains(warnings, ".discovery: the document was not read (temporarily unavailable") {
		t.Error(warnings)
	}
	d.wantServed("jwks_uri", "")
	d.host.Store("public.test")
	if err := d.svc.RefreshDocuments(t.Context()); err != nil {
		t.Fatal(err)
	}
	d.wantServed("jwks_uri", "https://public.test/keys")
}

func TestDiscovery_OneRealmDoesNotHideTheFailureOfAnother(t *testing.T) {
	d := newDiscoveryTest(t, true)
	d.fleet = fleet.New(fleet.Config{Server: "srv-1", Now: d.svc.cfg.Now})
	d.svc.cfg.Fleet = d.fleet
	d.login(false)
	d.id, d.url = "another", strings.Replace(d.url, "/r/", "/broken/", 1)
	d.login(false)
	wantText(t, d.svc.RefreshDocuments(t.Context()), "status 502")
	d.ahead.Add(int64(30 * time.Second))
	if failing := d.fleet.Dependencies().Failing(); len(failing) != 1 {
		t.Errorf("failing dependencies between two refreshes: %v", failing)
	}
}

func TestDiscovery_NeedsPermission(t *testing.T) {
	d := newDiscoveryTest(t, false)
	if warnings := d.login(false); !strings.Contains(warnings, "was not read (the host is not in") {
		t.Error(warnings)
	}
	if err := d.svc.RefreshDocuments(t.Context()); err != nil || d.calls.Load() > 0 {
		t.Errorf("%v, %d requests", err, d.calls.Load())
	}
}
