package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// trustFaults let certificates expire, and rotate keys.
func trustFaults() []fault {
	return []fault{
		{row: "17", name: "all certificates expire", weight: 1, run: expire},
		{row: "17", name: "CA rotated and retired", weight: 1, run: rotateCA},
		{row: "17", name: "at-rest keys rotated", weight: 2, run: rotateAtRest},
	}
}

// expire keeps the servers off until every certificate has expired, and then restarts the sites,
// which must serve from their disks. One of them has no token, and needs the operator's command.
func expire(ctx context.Context, w *world, random *rand.Rand) error {
	for _, n := range w.members() {
		n.kill()
	}
	sleep.For(ctx, certificateLifetime+time.Second)
	stranded := pick(random, w.sites.planes)
	token := stranded.token
	stranded.token = ""
	defer func() { stranded.token = token }()
	for _, p := range w.sites.all() {
		if p == stranded || random.IntN(2) == 0 || p.startedWith != p.token {
			if err := w.sites.restart(ctx, p, true, nothing); err != nil {
				return err
			}
		}
	}
	if err := w.heal(ctx); err != nil {
		return err
	}
	// The tokens of this process's data planes may have been revoked for a rotation.
	for _, g := range groups {
		if err := w.operate(ctx, healLimit, "certificate", "readmit", "--all", "-g", g); err != nil {
			return err
		}
	}
	if err := w.operate(ctx, healLimit, "certificate", "readmit", "data-plane/"+stranded.id, "-g", shop); err != nil {
		return err
	}
	return w.sites.progress(ctx)
}

// rotateCA follows the documented steps: rotate, replace the tokens, and retire the old CA once
// nothing needs it.
func rotateCA(ctx context.Context, w *world, _ *rand.Rand) error {
	retire := func() error { return w.retire(ctx) }
	if w.secondCA {
		if err := until(ctx, 2*certificateLifetime, "retire the CA of the new servers", retire); err != nil {
			return err
		}
		w.secondCA = false
	}
	if _, err := w.cli(ctx, "", "ca", "rotate"); err != nil {
		return violated("row 17: %v", err)
	}
	if err := until(ctx, 2*certificateLifetime, "retire the old CA", retire); err != nil {
		return err
	}
	clear(w.identities.tokens)
	if err := errors.Join(w.sites.newTokens(ctx), w.fleet.joinStrangers(ctx, w.identities)); err != nil {
		return err
	}
	return w.sites.progress(ctx)
}

// retire does what the CA's status asks for, and then tries to retire the old CA.
func (w *world) retire(ctx context.Context) error {
	if err := w.revokeTokens(ctx); err != nil {
		return err
	}
	for _, g := range groups {
		if _, err := w.cli(ctx, "", "dp", "forget", "--offline", "-g", g); err != nil {
			return err
		}
	}
	if err := breakStreams(ctx, w, nil); err != nil { // like a stock Envoy, they show a new certificate only then
		return err
	}
	_, err := w.cli(ctx, "", "ca", "retire", "--timeout", "3s")
	return err
}

// rotateAtRest rotates the keys, and kills a server, which must start with its new key.
func rotateAtRest(ctx context.Context, w *world, random *rand.Rand) error {
	if err := w.operate(ctx, healLimit, "cluster", "rotate-at-rest-key"); err != nil {
		return err
	}
	return cutPower(random, pick(random, w.members()))
}

func (c *cluster) revokeTokens(ctx context.Context) error {
	conn, err := c.conn(c.members()[0])
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.auth(ctx), healLimit)
	defer cancel()
	client := musterv1.NewJoinTokenServiceClient(conn)
	list, err := client.ListJoinTokens(ctx, &musterv1.ListJoinTokensRequest{})
	for _, token := range list.GetTokens() {
		if err == nil {
			_, err = client.RevokeJoinToken(ctx, &musterv1.RevokeJoinTokenRequest{Sha256: token.GetSha256()})
		}
	}
	return err
}
