package dataplane

import (
	"errors"
	"testing"

	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/wire"
)

func TestClient_RefusedNewVirtualHostIsClosedUntilItIsRemoved(t *testing.T) {
	// A body is name@version. This one also reads as a VirtualHost: a tag for the field domains, and its length.
	const name, refused = "\x12\x08", "\x12\x08@1.1.bad"
	ads, dir := newFakeADS(t), t.TempDir()
	ads.set(map[string][]string{VirtualHostType: {refused}})
	start := func() (*Client, func()) {
		cfg := config(&gatherer{answer: func(u *Update) error {
			if v := u.Types[VirtualHostType].Versions[name]; v == "" || v == closedVersion {
				return nil
			}
			return refusingBad(u)
		}}, ads)
		cfg.CacheDir = dir
		return run(t, cfg)
	}
	isClosed := func(c *Client) func() bool {
		return func() bool {
			r, ok := c.State().Get(VirtualHostType, name)
			return ok && string(r.Body.GetValue()) == string(wire.ClosedVirtualHost([]byte(refused)))
		}
	}
	c, stop := start()
	testwait.Until(t, "it is closed", isClosed(c))
	if st := c.Status(); len(st.Refused) != 1 {
		t.Errorf("refused: %v", st.Refused)
	}
	stop()

	ads.fail(errors.New("down"))
	c, _ = start()
	testwait.Until(t, "it is closed after a start from disk", isClosed(c))
	ads.set(map[string][]string{VirtualHostType: {}})
	ads.fail(nil)
	testwait.Until(t, "it is removed", func() bool { return !c.Status().Cached && c.State().Len(VirtualHostType) == 0 })
}
