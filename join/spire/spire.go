package spire

import (
	"context"
	"errors"

	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/musterhq/muster/join"
)

// Source returns the workload API at an address such as unix:///run/spire/agent.sock.
func Source(addr string) (join.Source, error) {
	return func(ctx context.Context, offer func([]join.Offer, error)) error {
		return workloadapi.WatchX509Context(ctx, watcher{ctx, offer}, workloadapi.WithAddr(addr))
	}, workloadapi.ValidateAddress(addr)
}

type watcher struct {
	ctx   context.Context
	offer func([]join.Offer, error)
}

func (w watcher) OnX509ContextUpdate(c *workloadapi.X509Context) { w.offer(offers(c)) }

func (w watcher) OnX509ContextWatchError(err error) {
	if w.ctx.Err() == nil {
		w.offer(nil, err)
	}
}

// offers leaves out federated bundles: their authorities could sign any id of this trust domain.
func offers(c *workloadapi.X509Context) (all []join.Offer, _ error) {
	for _, svid := range c.SVIDs {
		bundle, err := c.Bundles.GetX509BundleForTrustDomain(svid.ID.TrustDomain())
		if err != nil {
			return nil, err
		}
		authorities, bundleErr := bundle.Marshal()
		chain, key, err := svid.Marshal()
		if err = errors.Join(err, bundleErr); err != nil {
			return nil, err
		}
		all = append(all, join.Offer{ID: svid.ID.URL(), Identity: append(chain, key...), Authorities: authorities})
	}
	return all, nil
}
