package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// review creates two groups, as for the review of a change, and deletes them. One of them gets a gateway, through
// the relay in every other cycle.
func (c *churn) review(ctx context.Context, n int) error {
	for i := range 2 {
		group := fmt.Sprint("review-", c.next())
		f, err := c.file(reviewFile, &file{})
		if err != nil {
			return err
		}
		if _, err := c.command(ctx, "group", "create", group); err != nil {
			return err
		}
		c.count(groups, 1)
		if _, err := c.commit(ctx, group, f, nil, ""); err != nil {
			return err
		}
		if i == 0 {
			if _, err := c.visitAs(ctx, gatewayRole, group, n%2 == 0, syscall.SIGTERM); err != nil {
				return err
			}
		}
		if _, err := c.command(ctx, "group", "delete", group, "--yes", "--force"); err != nil {
			return err
		}
	}
	return nil
}

// useKeys creates API keys, reads and watches with them, and revokes them.
func (c *churn) useKeys(ctx context.Context, _ int) error {
	for range 2 {
		name := fmt.Sprint("pipeline-", c.next())
		key, err := c.command(ctx, "api-key", "create", name, "--role", "viewer", "-g", shop)
		if err != nil {
			return err
		}
		c.count(keys, 1)
		viewer := c.cli
		viewer.Key = key
		if err := c.processes[0].until(ctx, func() error { // a follower may not know the key yet
			_, err := viewer.CLI(ctx, "", "dp", "status", "-g", shop)
			return err
		}); err != nil {
			return err
		}
		if _, err := c.command(ctx, "api-key", "revoke", name); err != nil {
			return err
		}
		for _, err := range c.client.Watch(ctx) {
			if err != nil {
				return err
			}
			break
		}
		c.count(watches, 1)
	}
	return nil
}

// visit lets a gateway, an agent and a relay of the lasting group come and go, and revokes the gateway's certificate.
// From cycle to cycle they use the servers or the relay, and are stopped or killed.
func (c *churn) visit(ctx context.Context, n int) error {
	signal := []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL}[n/2%2]
	var steps []func(context.Context, int) error
	for _, role := range []string{gatewayRole, agentRole, relayRole} {
		steps = append(steps, func(ctx context.Context, n int) error {
			id, err := c.visitAs(ctx, role, shop, n%2 == 0, signal)
			if err == nil && role == gatewayRole {
				c.count(revocations, 1)
				_, err = c.command(ctx, "certificate", "revoke", "data-plane/"+id, "-g", shop)
			}
			return err
		})
	}
	return atOnce(ctx, n, steps...)
}

// visitAs runs a process with a new id until the servers list it, and then ends it with a signal.
func (c *churn) visitAs(ctx context.Context, role, group string, viaRelay bool, signal syscall.Signal) (id string, err error) {
	id = fmt.Sprint(role, "-", c.next())
	holder, args := "data-plane", []string{"-g", group, "--node-id", id}
	switch role {
	case gatewayRole:
		args = append(args, "--http-addr", c.newAddress()+":0", "--https-addr=", "--ops-addr=")
	case agentRole:
		args = append(args, "--xds-addr", "127.0.0.1:0")
	case relayRole:
		holder, args = relayRole, []string{"--groups", group, "--relay-id", id, "--xds-addr", "127.0.0.1:0"}
		c.count(visitingRelays, 1)
	}
	if role != relayRole {
		args = append(args, "--registries-file", c.registry.file)
	}
	scope := []string{"-g", group}
	if viaRelay {
		scope = append(scope, "--servers", c.relayAddr)
	}
	token, err := c.token(ctx, holder, scope...)
	if err != nil {
		return "", err
	}
	c.count(tokens, 1)
	p, err := c.run(role, id, append(args, "--join-token", token)...)
	if err != nil {
		return "", err
	}
	c.count(visitors, 1)
	err = p.until(ctx, func() error { return c.listed(ctx, group, id) })
	if err == nil {
		err = p.checkRunning()
	}
	p.end(signal)
	return id, errors.Join(err, os.RemoveAll(p.dir), os.Remove(p.log))
}

// listed fails unless a data plane is synced, or a relay or agent serves the group.
func (c *churn) listed(ctx context.Context, group, id string) error {
	list, err := musterv1.NewFleetServiceClient(c.client).ListDataPlanes(ctx, &musterv1.ListDataPlanesRequest{Group: group})
	if err != nil {
		return err
	}
	synced := func(p *musterv1.DataPlane) bool {
		return p.GetId() == id && p.GetState() == musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED
	}
	serves := func(r *musterv1.Relay) bool { return r.GetId() == id && r.GetServedRevision() > 0 }
	if !slices.ContainsFunc(list.GetDataPlanes(), synced) && !slices.ContainsFunc(list.GetRelays(), serves) {
		return errors.New("the servers do not list it")
	}
	return nil
}
