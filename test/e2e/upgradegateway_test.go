//go:build e2e

package e2e

import (
	"errors"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/redisserver"
)

// TestUpgrade_OldGatewayAcceptsLevel2 applies the configuration of every behaviour case, and one with
// all plugins, to a group of level 2. A gateway of 4413781 must acknowledge each.
func TestUpgrade_OldGatewayAcceptsLevel2(t *testing.T) {
	const group = "level-2"
	old, d := released(t, "4413781"), &deployment{t: t}
	cases, err := behaviour.Load("behaviour/testdata")
	d.check(err)
	everything, err := os.ReadFile("testdata/everything.yaml")
	d.check(err)
	leaf, err := authority.Fresh("all.test")
	d.check(err)
	cases = append(cases, &behaviour.Case{Name: "everything", Configs: map[string]string{behaviour.FirstConfig: strings.NewReplacer(
		"ROUND", "1", "FLIP", "false", "NODE", "$a", "CERT", strconv.Quote(leaf.CertPEM), "PRIVATE", strconv.Quote(leaf.KeyPEM),
	).Replace(string(everything))}})

	s := newSiteHere(t)
	d.api = s.API
	s.group(t, group)
	d.run("", "group", "update", group, "--level", "2")
	d.start(old, "gateway", "gateway", "-g", group, "--servers", s.XDSAddr(), "--http-addr", d.addr(), "--https-addr", d.addr(), "--status-addr", "", "--log-level", "warn")
	d.run("", "wait", "-g", group, "--min-data-planes", "1", "--timeout", stepTimeout.String())

	accepted := 0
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
			case errors.Is(err, redisserver.ErrMissing), refused != nil && strings.Contains(refused.Stderr, "level 3"):
				t.Logf("%s/%s is left out: %v", c.Name, name, err)
			default:
				w.Close()
				t.Fatalf("%s/%s: %v", c.Name, name, err)
			}
		}
		w.Close()
	}
	t.Logf("%d configurations of %d cases accepted", accepted, len(cases))
}

// accepts returns nil when the group's one data plane acknowledges a configuration without a NACK.
func (s *site) accepts(t *testing.T, group, config string) error {
	revision, err := s.sync(t.Context(), group, config)
	if err != nil {
		return err
	}
	waitErr := s.wait(t.Context(), group, revision, 1)
	list, err := s.Fleet.ListDataPlanes(t.Context(), &musterv1.ListDataPlanesRequest{Group: group})
	for _, p := range list.GetDataPlanes() {
		err = errors.Join(err, unless(len(p.GetRefusals()) == 0, p.String()))
	}
	return errors.Join(waitErr, err)
}
