//go:build e2e

package e2e

import (
	"errors"
	"maps"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/redisserver"
)

// TestUpgrade_OldDataPlanesAcceptTheirLevel applies the configuration of every behaviour case, and one with
// all plugins, to a group of a release's level. The gateway of that release, and an Envoy with its agent,
// must acknowledge each.
func TestUpgrade_OldDataPlanesAcceptTheirLevel(t *testing.T) { forEachRelease(t, acceptTheirLevel) }

func acceptTheirLevel(t *testing.T, old string, at level.Level) {
	const group = "old"
	d := &deployment{t: t, dir: t.TempDir()}
	cases, err := behaviour.Load("behaviour/testdata")
	d.check(err)
	everything, err := os.ReadFile("testdata/everything.yaml")
	d.check(err)
	if !at.Has(level.LuaCode) { // or the whole configuration would be left out
		everything = regexp.MustCompile(`.*serverless-.*\n`).ReplaceAll(everything, nil)
	}
	leaf, err := authority.Fresh("all.test")
	d.check(err)
	cases = append(cases, &behaviour.Case{Name: "everything", Configs: map[string]string{behaviour.FirstConfig: strings.NewReplacer(
		"ROUND", "1", "FLIP", "false", "NODE", "$a", "CERT", strconv.Quote(leaf.CertPEM), "PRIVATE", strconv.Quote(leaf.KeyPEM),
	).Replace(string(everything))}})

	s := newSiteHere(t)
	d.api = s.API
	s.group(t, group)
	d.run("", "group", "update", group, "--level", at.String())
	d.startReleasedPlanes(old, s, group)

	accepted, leftOut := 0, 0
	for _, c := range cases {
		w, err := behaviour.NewWorld(c, authority)
		d.check(err)
		for _, name := range slices.Sorted(maps.Keys(c.Configs)) {
			config, err := w.Expand(c.Configs[name])
			if err == nil {
				err = s.accepts(t, group, config)
			}
			switch refused, _ := errors.AsType[*control.CLIError](err); {
			case err == nil:
				accepted++
			case errors.Is(err, redisserver.ErrMissing), refused != nil && namesLevelAbove(refused.Stderr, at):
				leftOut++
				t.Logf("%s/%s is left out: %v", c.Name, name, err)
			default:
				w.Close()
				t.Fatalf("%s/%s: %v", c.Name, name, err)
			}
		}
		w.Close()
	}
	t.Logf("%d configurations accepted, %d left out", accepted, leftOut)
	if accepted < 2*leftOut {
		t.Error("too few configurations are of the old level")
	}
}

func namesLevelAbove(text string, at level.Level) bool {
	for l := at + 1; l <= level.Newest; l++ {
		if strings.Contains(text, "level "+l.String()) {
			return true
		}
	}
	return false
}

// accepts returns nil when the group's two data planes acknowledge a configuration without a NACK.
func (s *site) accepts(t *testing.T, group, config string) error {
	revision, err := s.sync(t.Context(), group, config)
	if err != nil {
		return err
	}
	waitErr := s.wait(t.Context(), group, revision, 2)
	list, err := s.Fleet.ListDataPlanes(t.Context(), &musterv1.ListDataPlanesRequest{Group: group})
	for _, p := range list.GetDataPlanes() {
		err = errors.Join(err, unless(len(p.GetRefusals()) == 0, p.String()))
	}
	return errors.Join(waitErr, err)
}

// TestUpgrade_HostSpellingsOnOldDataPlanes runs a sample of TestBehaviour_HostSpellings on the data planes of each release.
func TestUpgrade_HostSpellingsOnOldDataPlanes(t *testing.T) {
	forEachRelease(t, func(t *testing.T, old string, at level.Level) {
		l := newSpellingLab(t, at, false)
		d := &deployment{t: t, dir: t.TempDir(), api: l.site.API}
		l.planes = d.startReleasedPlanes(old, l.site, l.id)
		l.checkAll(t)
	})
}

// startReleasedPlanes starts the gateway of a release, and an Envoy with its agent.
func (d *deployment) startReleasedPlanes(old string, s *site, group string) []*plane {
	gateway := behaviour.Gate{HTTP: d.addr(), HTTPS: d.addr()}
	d.start(old, "gateway", "gateway", "-g", group, "--servers", s.XDSAddr(), "--http-addr", gateway.HTTP, "--https-addr", gateway.HTTPS, "--status-addr", "", "--log-level", "warn")
	const host = "127.0.0.9"
	testmode.NeedLoopback(d.t, host)
	_, httpPort, _ := net.SplitHostPort(d.addr())
	_, httpsPort, _ := net.SplitHostPort(d.addr())
	agent := d.start(old, "agent", "agent", "-g", group, "--node-id", "envoy", "--data-dir", d.path("agent"), "--addr", d.addr(), "--servers", s.XDSAddr(),
		"--envoy", envoys[0].Path, "--listen-address", host, "--http-port", httpPort, "--https-port", httpsPort, "--admin-port", "0", "--", "--concurrency", "1")
	d.t.Cleanup(func() { _ = agent.Stop() }) // so that it stops its Envoy
	d.run("", "wait", "-g", group, "--min-data-planes", "2", "--timeout", stepTimeout.String())
	return []*plane{
		{name: "envoy", gate: behaviour.Gate{HTTP: net.JoinHostPort(host, httpPort), HTTPS: net.JoinHostPort(host, httpsPort), Envoy: true}},
		{name: "gateway", gate: gateway},
	}
}
