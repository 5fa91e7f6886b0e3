package dataplane

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/wire"
)

// refusingBad refuses the resources whose body contains "bad".
func refusingBad(u *Update) error {
	refused := &Refused{}
	for typeURL, t := range u.Types {
		for name, body := range t.Upsert {
			if strings.Contains(string(body.GetValue()), "bad") {
				refused.Add(typeURL, name, "bad")
			}
		}
	}
	return refused.Err()
}

func TestClient_RefusedResourceKeepsWhatItRefersTo(t *testing.T) {
	// A body is name@version, so the versions hold the references.
	const (
		cluster = "old@1.1.cert"
		plugin  = wire.ExtensionSecrets + "plugin/conf@1.1.x"
		badHost = "host@1.3.bad+new"
	)
	ads := newFakeADS(t)
	ads.set(map[string][]string{
		VirtualHostType: {"host@1.1.old+filter+conf"}, ClusterType: {cluster, "unused@1.1.x"}, EndpointType: {"old@1.1.x", "unused@1.1.x"},
		SecretType: {"cert@1.1.x", plugin, wire.CredentialSecrets + "plugin/conf@1.1.x"}, ExtensionConfigType: {"filter@1.1.x"},
	})
	var (
		g    *gatherer
		c    *Client
		stop func()
		dir  = t.TempDir()
	)
	restart := func() {
		if stop != nil {
			stop()
		}
		g = &gatherer{answer: refusingBad}
		cfg := config(g, ads)
		cfg.CacheDir = dir
		c, stop = run(t, cfg)
	}
	inService := func(revision uint64, cached bool, want string) {
		t.Helper()
		testwait.Until(t, "the revision is in service", func() bool { st := c.Status(); return st.Revision == revision && st.Cached == cached })
		var got []string
		for _, typeURL := range []string{ClusterType, EndpointType, SecretType, ExtensionConfigType} {
			got = append(got, names(c.State(), typeURL))
		}
		if got := strings.Join(got, "|"); got != want {
			t.Fatalf("revision %d: %q in service, want %q", revision, got, want)
		}
	}
	neverRemoved := func(updates []*Update) {
		t.Helper()
		for _, u := range updates {
			if _, ok := u.State.Get(ClusterType, "old"); !ok || (u.changes(ClusterType, "old") && !u.Cached) {
				t.Errorf("an update disturbs the kept cluster: %s", changes(u))
			}
		}
	}
	restart()
	testwait.Until(t, "the first revision", func() bool { return c.Status().Revision == 2 })

	const kept = "new@1.3.x " + cluster + "|old@1.1.x|cert@1.1.x " + plugin + "|filter@1.1.x"
	ads.set(map[string][]string{VirtualHostType: {badHost}, ClusterType: {"new@1.3.x"}, EndpointType: nil, SecretType: nil, ExtensionConfigType: nil})
	inService(3, false, kept)
	if refused := c.Status().Refused; len(refused) != 1 {
		t.Errorf("refused: %v, want the virtual host alone", refused)
	}
	want(t, "the removals of a careful handler", strings.Join(g.all()[1].Removals(ClusterType, &Refused{Resources: c.Status().Refused}), " "), "unused")

	before := len(g.all())
	ads.set(map[string][]string{ListenerType: {"l@1.4.x"}})
	inService(4, false, kept)
	ads.set(map[string][]string{VirtualHostType: {badHost + "2"}})
	inService(5, false, kept)
	neverRemoved(g.all()[before:])

	stop()
	ads.fail(errUnavailable)
	restart()
	inService(5, true, kept)
	ads.fail(nil)
	inService(5, false, kept)
	neverRemoved(g.all())

	ads.set(map[string][]string{VirtualHostType: {"host@1.6.new"}})
	inService(6, false, "new@1.3.x|||")
	stop()
	ads.fail(errUnavailable)
	restart()
	inService(6, true, "new@1.3.x|||")
}
