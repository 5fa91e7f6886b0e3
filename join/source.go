package join

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Offer is a certificate of an authority elsewhere.
type Offer struct {
	// ID is the SPIFFE id in it.
	ID *url.URL
	// Identity is its chain and key, Authorities what the certificates of others must chain to; PEM.
	Identity, Authorities []byte
}

// Source gives a process its certificates. It calls offer, one call at a time, with all of them whenever
// they change, or with why there are none. It returns when ctx ends or it gives up.
type Source func(ctx context.Context, offer func([]Offer, error)) error

// sourceTimeout is how long a first start waits for a Source, which may start at the same time.
const sourceTimeout = 30 * time.Second

// firstOffer waits for a certificate of the Source.
func (k *Keeper) firstOffer(ctx context.Context, wait time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	last := errors.New("it does not respond")
	err := k.cfg.Source(ctx, func(offers []Offer, err error) {
		if last == nil || isUnsaved(last) {
			return
		}
		if last = k.accept(offers, err); last == nil || isUnsaved(last) {
			cancel()
		}
	})
	if last == nil || isUnsaved(last) {
		return last
	}
	if ctx.Err() != nil {
		err = last
	}
	return fmt.Errorf("no certificate from the workload API: %w", err)
}

// follow keeps what the Source offers, until ctx ends.
func (k *Keeper) follow(ctx context.Context) {
	again := time.NewTicker(callTimeout)
	defer again.Stop()
	for {
		_ = k.cfg.Source(ctx, func(offers []Offer, err error) { _ = k.accept(offers, err) }) // accept logs
		select {
		case <-ctx.Done():
			return
		case <-again.C:
		}
	}
}

// accept keeps the offer that names this process, or logs and returns why not.
func (k *Keeper) accept(offers []Offer, err error) error {
	if err == nil {
		err = k.keepOffer(offers)
	}
	if k.inMemory(err) != nil {
		k.cfg.Logger.Warn("no new certificate from the workload API", "error", err)
	}
	return err
}

func (k *Keeper) keepOffer(offers []Offer) error {
	var others []*url.URL
	for _, o := range offers {
		if s := subjectAt(o.ID.Path); s.Role != k.cfg.Role || s.ID != k.cfg.ID {
			others = append(others, o.ID)
			continue
		}
		id, err := parse(o.Identity, o.Authorities)
		if err != nil {
			return fmt.Errorf("invalid new certificate: %w", err)
		}
		k.mu.Lock()
		err = k.use(id)
		k.mu.Unlock()
		if err == nil {
			k.cfg.Logger.Info("certificate received", "id", o.ID, "expires", id.Expires())
		}
		return err
	}
	want := Subject{Role: k.cfg.Role, ID: k.cfg.ID}
	if want.Role == musterv1.JoinRole_JOIN_ROLE_DATA_PLANE {
		want.Group = "GROUP"
	}
	return fmt.Errorf("it offers %v, and none with the path %s", others, want.path())
}
