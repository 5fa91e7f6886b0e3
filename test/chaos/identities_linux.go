package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// identities joins data planes of this process to the cluster, and renews their certificates.
type identities struct {
	*cluster
	dir      string
	tokens   map[string]string // by group
	renewing context.Context
	cancel   context.CancelFunc
	keepers  sync.WaitGroup
}

func newIdentities(ctx context.Context, c *cluster, dir string) *identities {
	ids := &identities{cluster: c, dir: filepath.Join(dir, "tls"), tokens: map[string]string{}}
	ids.renewing, ids.cancel = context.WithCancel(ctx)
	return ids
}

// join returns a keeper that runs until close.
func (ids *identities) join(ctx context.Context, group, id string) (_ *join.Keeper, err error) {
	if ids.tokens[group] == "" {
		if ids.tokens[group], err = ids.token(ctx, musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, group, ids.memberAddrs(xdsPort)...); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, healLimit)
	defer cancel()
	keeper, err := join.NewKeeper(ctx, join.KeeperConfig{
		Dir: filepath.Join(ids.dir, id), Role: musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, ID: id,
		Token: ids.tokens[group], Servers: ids.xdsServers(),
	})
	if err != nil {
		return nil, violated("%s cannot join: %v", id, err)
	}
	ids.keepers.Go(func() { _ = keeper.Run(ids.renewing) }) // a failure shows as a data plane that is behind
	return keeper, nil
}

// joinMany joins data planes ten at a time, because each waits for a commit.
func (ids *identities) joinMany(ctx context.Context, group string, count int) ([]*join.Keeper, error) {
	keepers, errs := make([]*join.Keeper, count), make([]error, count)
	one := func(i int) { keepers[i], errs[i] = ids.join(ctx, group, fmt.Sprintf("many-%s-%d", group, i)) }
	one(0) // creates the token, which the others only read
	for i := 1; i < count && errors.Join(errs...) == nil; {
		var wg sync.WaitGroup
		for end := min(i+10, count); i < end; i++ {
			next := i
			wg.Go(func() { one(next) })
		}
		wg.Wait()
	}
	return keepers, errors.Join(errs...)
}

// close stops the renewals and deletes the certificates.
func (ids *identities) close() {
	ids.cancel()
	ids.keepers.Wait()
	_ = os.RemoveAll(ids.dir) // the file system goes with the run
}
