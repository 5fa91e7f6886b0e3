//go:build unix

package handover

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/musterhq/muster/dataplane/gateway"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestShortfall(t *testing.T) {
	const takesOver, waits, fails = "takes over", "waits", "fails"
	resolved := map[string][]string{"route/a": {"node.test"}}
	unresolved := func(pending bool) []gateway.UpstreamName {
		return []gateway.UpstreamName{{Cluster: "route/a", Name: "node.test", Pending: pending}}
	}
	for _, tc := range []struct {
		name   string
		change func(old, next *servingStatus)
		want   string
	}{
		{"the same", func(_, _ *servingStatus) {}, takesOver},
		{"a newer epoch", func(_, n *servingStatus) { n.Epoch, n.Revision = 2, 1 }, takesOver},
		{"an older revision", func(_, n *servingStatus) { n.Revision = 6 }, waits},
		{"another group", func(_, n *servingStatus) { n.Group, n.Revision = "other", 1 }, takesOver},
		{"no cache and no server", func(o, n *servingStatus) { o.Connected, *n = false, servingStatus{Unreachable: "refused"} }, waits},
		{"a cache and no server", func(o, n *servingStatus) { o.Connected, n.Connected = false, false }, takesOver},
		{"only the old one reaches a server", func(_, n *servingStatus) { n.Connected = false }, waits},
		{"not ready", func(_, n *servingStatus) { n.NotReady = "no listener" }, fails},
		{"neither is ready", func(o, n *servingStatus) { o.NotReady, n.NotReady = "no listener", "no listener" }, takesOver},
		{"it refuses more", func(_, n *servingStatus) { n.Missing = []missing{{"Cluster", "a", "why"}} }, fails},
		{"both refuse", func(o, n *servingStatus) {
			o.Missing, n.Missing = []missing{{"Cluster", "a", ""}}, []missing{{"Cluster", "a", "why"}}
		}, takesOver},
		{"it cannot resolve a name", func(o, n *servingStatus) { o.Resolved, n.unresolved = resolved, unresolved(false) }, fails},
		{"it is resolving a name", func(o, n *servingStatus) { o.Resolved, n.unresolved = resolved, unresolved(true) }, waits},
		{"the old one lacks the name too, or is an older release", func(_, n *servingStatus) { n.unresolved = unresolved(false) }, takesOver},
		{"it no longer needs a name", func(o, _ *servingStatus) { o.Resolved = resolved }, takesOver},
		{"neither has a configuration, and it has not tried", func(o, n *servingStatus) { *o, *n = servingStatus{NotReady: "none"}, servingStatus{NotReady: "none"} }, waits},
		{"neither gets a configuration", func(o, n *servingStatus) {
			*o, *n = servingStatus{NotReady: "none"}, servingStatus{NotReady: "none", Unreachable: "refused"}
		}, takesOver},
	} {
		old := servingStatus{Group: "shop", Configured: true, Epoch: 1, Revision: 7, Connected: true}
		next, got := old, waits
		tc.change(&old, &next)
		err := next.shortfall(old)
		if err == nil {
			got = takesOver
		} else if errors.Is(err, errUnfit) {
			got = fails
		}
		if got != tc.want {
			t.Errorf("%s: it %s (%v), want that it %s", tc.name, got, err, tc.want)
		}
	}
}

func TestCheckSupervisor(t *testing.T) {
	for _, tc := range []struct {
		pid, parent int
		env         map[string]string
		want        string
	}{
		{1, 0, nil, "container"},
		{7, 1, nil, ""},
		{7, 1, map[string]string{"SYSTEMD_EXEC_PID": "7"}, "NotifyAccess"},
		{7, 1, map[string]string{"INVOCATION_ID": "x"}, "NotifyAccess"},
		{7, 1, map[string]string{"SYSTEMD_EXEC_PID": "7", "NOTIFY_SOCKET": "/run/systemd/notify"}, ""},
		{7, 6, map[string]string{"SYSTEMD_EXEC_PID": "5", "INVOCATION_ID": "x"}, ""}, // in a terminal
	} {
		err := checkSupervisor(tc.pid, tc.parent, func(name string) string { return tc.env[name] })
		if (err == nil) != (tc.want == "") || (err != nil && !strings.Contains(err.Error(), tc.want)) {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}

func TestStartSuccessor_SaysWhyItFailed(t *testing.T) {
	for script, want := range map[string]string{
		`echo '{"failed": "bad settings"}' >&4; exec sleep 60`: "failed: bad settings",
		`exit 2`:                          "exit status 2",
		`echo rubbish >&4; exec sleep 60`: "signal: killed",
	} {
		if _, err := startSuccessor(t.Context(), []string{"sh", "-c", script}, offer{}, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", script, err, want)
		}
	}
}

func TestStartSuccessor_KillsOneThatHangs(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	large := offer{Addresses: make([]string, 100000)} // more than a pipe holds
	if _, err := startSuccessor(ctx, []string{"sh", "-c", "exec sleep 600"}, large, nil); err == nil || !strings.Contains(err.Error(), "not ready in time") {
		t.Error(err)
	}
}

func TestSockets_PassFromOneProcessToTheNext(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	const address = "as configured:80"
	old, next := newSockets(), newSockets()
	old.inherited[address], err = duplicate(l)
	must(t, errors.Join(err, l.Close()))
	oldSocket, err := old.listen("tcp", address)
	must(t, err)
	old.accept()

	addresses, files, err := old.files()
	must(t, err)
	next.inherited = map[string]*os.File{addresses[0]: files[0]}
	first, err := next.listen("tcp", address)
	must(t, errors.Join(err, first.Close()))
	if _, err := first.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept of a closed socket that was waiting: %v", err)
	}
	again, err := next.listen("tcp", address) // a listener changes its protocol before the handover
	must(t, errors.Join(err, oldSocket.Close()))
	old.awaitClosed()

	client, err := net.Dial("tcp", l.Addr().String())
	must(t, err)
	defer client.Close()
	next.accept()
	conn, err := again.Accept()
	must(t, err)
	must(t, errors.Join(conn.Close(), again.Close()))
	if conn, err := net.Dial("tcp", l.Addr().String()); err == nil {
		t.Errorf("the port is still open: %v", conn.Close())
	}
}
