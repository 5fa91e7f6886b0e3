package main

import (
	"bytes"
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/server/auth"
)

func foreignFaults() []fault {
	return []fault{{row: "22", name: "server of another cluster", weight: 1, run: foreignServer}}
}

// foreignGroup is the only group of the second cluster.
const foreignGroup = "staging"

// foreignServer forms a second cluster with the same CA and server IDs. A follower stops, and its namesake restarts at
// its address, as pods do. Neither cluster may replicate with the other.
func foreignServer(ctx context.Context, w *world, random *rand.Rand) error {
	other, err := w.secondCluster(ctx)
	if err != nil {
		return err
	}
	defer other.close()
	leader, followers, err := w.followers(ctx)
	if err != nil {
		return err
	}
	ours := pick(random, followers)
	theirs := other.members()[slices.IndexFunc(other.members(), func(n *node) bool { return n.id == ours.id })]
	apart := func(ctx context.Context) error {
		peer, err := w.peer(ctx, leader, ours.id)
		if peer.GetReachable() {
			return fmt.Errorf("%s takes the other cluster's server for its member: {%v}", leader.id, peer)
		}
		return err
	}
	broken := w.endure(ctx, tolerance{down: ours, also: apart}, func() error {
		ours.kill()
		theirs.kill()
		moved := *theirs.host // the disk moves with the server
		moved.name, moved.ip = ours.host.name, ours.host.ip
		theirs.host = &moved
		return other.start(theirs)
	})
	for _, n := range other.members() {
		if deaths := n.takeDeaths(); len(deaths) > 0 {
			broken = errors.Join(broken, violated("row 22: in the other cluster, %s", deaths[0]))
		} else if err := other.hasOnly(ctx, n, foreignGroup); err != nil {
			broken = errors.Join(broken, violated("row 22: in the other cluster, %v", err))
		}
	}
	return broken
}

// secondCluster starts a cluster on the spare hosts, on a LAN and with an API key of its own.
func (w *world) secondCluster(ctx context.Context) (_ *cluster, err error) {
	place := *w.lab
	place.hosts, place.secret = w.spareHosts, auth.GenerateKey()
	if place.dir, err = os.MkdirTemp(w.dir, "foreign"); err != nil {
		return nil, err
	}
	other := emptyCluster(&place, lan(), settings{})
	if other.flags, err = w.exportCA(ctx, place.dir); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("form the other cluster: %w", err)
			other.close()
		}
	}()
	for i, n := range w.members() {
		if _, err := other.addNamed(ctx, n.id, i == 0); err != nil {
			return nil, err
		}
	}
	if err := other.settle(ctx, healLimit); err != nil {
		return nil, err
	}
	// The first group gives the cluster its ID.
	if err := other.createGroup(ctx, foreignGroup); err != nil {
		return nil, err
	}
	for _, n := range other.members() {
		if err := until(ctx, healLimit, n.id+" has the group", func() error { return other.hasOnly(ctx, n, foreignGroup) }); err != nil {
			return nil, err
		}
	}
	return other, nil
}

// exportCA writes the cluster's CA into a directory, and returns the flags with which a new cluster adopts it.
func (w *world) exportCA(ctx context.Context, dir string) ([]string, error) {
	data, _, err := w.backup(ctx, w.members()[0])
	if err != nil {
		return nil, violated("row 22: %v", err)
	}
	st, err := raftstore.ReadSnapshot(bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	cert, key := filepath.Join(dir, "ca.pem"), filepath.Join(dir, "ca.key")
	return []string{"--authority-cert-file", cert, "--authority-key-file", key},
		errors.Join(writePEM(cert, "CERTIFICATE", st.Authority().GetCertificate()), writePEM(key, "PRIVATE KEY", st.Authority().GetKey()))
}

func writePEM(path, kind string, der []byte) error {
	return os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600)
}

// hasOnly returns nil if a server's own state has one group and no other.
func (c *cluster) hasOnly(ctx context.Context, n *node, group string) error {
	conn, err := c.conn(n)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.auth(ctx), probeLimit)
	defer cancel()
	resp, err := musterv1.NewAdminServiceClient(conn).ListGroups(ctx, &musterv1.ListGroupsRequest{Stale: true})
	if err != nil {
		return fmt.Errorf("list the groups of %s: %w", n.id, err)
	}
	var ids []string
	for _, g := range resp.GetGroups() {
		ids = append(ids, g.GetId())
	}
	if !slices.Equal(ids, []string{group}) {
		return fmt.Errorf("%s has the groups %v, want only %s", n.id, ids, group)
	}
	return nil
}
