package main

import (
	"context"
	"fmt"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func put(r *musterv1.Resource) *musterv1.Change {
	return &musterv1.Change{Action: &musterv1.Change_Put{Put: r}}
}

func remove(kind musterv1.Kind, id string) *musterv1.Change {
	return &musterv1.Change{Action: &musterv1.Change_Delete{Delete: &musterv1.ResourceKey{Kind: kind, Id: id}}}
}

// commit makes one attempt at one server.
func (c *cluster) commit(ctx context.Context, n *node, limit time.Duration, req *musterv1.CommitRequest) error {
	conn, err := c.conn(n)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.auth(ctx), limit)
	defer cancel()
	_, err = musterv1.NewAdminServiceClient(conn).Commit(ctx, req)
	return err
}

// write repeats a commit at the leader until it succeeds. An attempt may take long, as a large one does at a distance.
func (c *cluster) write(ctx context.Context, group string, changes ...*musterv1.Change) error {
	req := &musterv1.CommitRequest{Group: group, Changes: changes, RequestId: fmt.Sprint("write-", c.now().Nanoseconds())}
	return until(ctx, healLimit, "a write to "+group, func() error {
		leader, err := c.leader(ctx, healLimit)
		if err != nil {
			return err
		}
		return c.commit(ctx, leader, convergeLimit, req)
	})
}

// createGroup repeats the creation of a group until it succeeds.
func (c *cluster) createGroup(ctx context.Context, id string) error {
	return until(ctx, healLimit, "create the group "+id, func() error {
		conn, err := c.conn(c.members()[0])
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(c.auth(ctx), probeLimit)
		defer cancel()
		_, err = musterv1.NewAdminServiceClient(conn).CreateGroup(ctx, &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: id}, RequestId: "make-" + id})
		return err
	})
}
