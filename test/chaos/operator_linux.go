package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// until retries until try succeeds. After the limit it returns the last error as a violation.
func until(ctx context.Context, limit time.Duration, what string, try func() error) error {
	for deadline := time.Now().Add(limit); ; {
		err := try()
		switch {
		case err == nil:
			return nil
		case time.Now().After(deadline):
			return violated("%s: not within %s: %v", what, limit, err)
		case !sleep.For(ctx, 100*time.Millisecond):
			return ctx.Err()
		}
	}
}

// memberAddrs returns the members' addresses with a port.
func (c *cluster) memberAddrs(port string) []string {
	var addrs []string
	for _, n := range c.members() {
		addrs = append(addrs, n.host.addr(port))
	}
	return addrs
}

// advertisedAddrs is memberAddrs as the members advertise them, which may be by name.
func (c *cluster) advertisedAddrs(port string) []string {
	var addrs []string
	for _, n := range c.members() {
		addrs = append(addrs, c.network.advertised(n.host, port))
	}
	return addrs
}

// token creates a join token that names the servers and outlasts the run.
func (c *cluster) token(ctx context.Context, role musterv1.JoinRole, group string, servers ...string) (token string, err error) {
	err = until(ctx, healLimit, "create a join token", func() error {
		leader, err := c.leader(ctx, healLimit)
		if err != nil {
			return err
		}
		token, err = c.tokenAt(ctx, leader, role, group, servers...)
		return err
	})
	return token, err
}

// tokenAt makes one attempt at one server.
func (c *cluster) tokenAt(ctx context.Context, n *node, role musterv1.JoinRole, group string, servers ...string) (string, error) {
	conn, err := c.conn(n)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(c.auth(ctx), opTimeout)
	defer cancel()
	resp, err := musterv1.NewJoinTokenServiceClient(conn).CreateJoinToken(ctx, &musterv1.CreateJoinTokenRequest{
		Role: role, Group: group, Ttl: durationpb.New(24 * time.Hour), Servers: servers,
	})
	return resp.GetToken(), err
}

// cli runs the command line against the members, and returns its stdout.
func (c *cluster) cli(ctx context.Context, stdin string, args ...string) (string, error) {
	leader, err := c.leader(ctx, healLimit)
	if err != nil {
		return "", err
	}
	return c.cliAt(ctx, leader.host, c.memberAddrs(adminPort), stdin, args...)
}

// cliAt runs the command line against some addresses, with the CAs of the server on a host.
func (c *cluster) cliAt(ctx context.Context, trusted *host, addrs []string, stdin string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, c.binary, args...)
	cmd.Env = append(os.Environ(), "HOME="+c.dir, "MUSTER_API_KEY="+c.secret, "MUSTER_CA_FILE="+trusted.caFile(),
		"MUSTER_ADDR=https://"+strings.Join(addrs, ",https://"))
	var stderr strings.Builder
	cmd.Stdin, cmd.Stderr = strings.NewReader(stdin), &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("muster %s: %w: %s%s", strings.Join(args, " "), err, out, &stderr)
	}
	return string(out), err
}

// operate repeats a command until it succeeds.
func (c *cluster) operate(ctx context.Context, limit time.Duration, args ...string) error {
	return until(ctx, limit, "an operator's command", func() error {
		_, err := c.cli(ctx, "", args...)
		if err != nil {
			sleep.For(ctx, time.Second)
		}
		return err
	})
}
