package acme

import (
	"context"
	"errors"
	"fmt"
	"slices"

	acmez "github.com/mholt/acmez/v3/acme"

	"github.com/musterhq/muster/internal/sleep"
)

// challengeTimeout bounds the request that begins a validation. step-ca validates before it responds, and waits 30 seconds for a port
// that drops packets.
const challengeTimeout = 2 * requestTimeout

// authorize passes the challenge of an authorization, from whatever step an earlier attempt or leader left it at.
func (c *caClient) authorize(ctx context.Context, url string) error {
	authorization, err := c.client.GetAuthorization(ctx, c.account, url)
	if err != nil {
		return err
	}
	challenge, offered := c.challengeOf(authorization)
	pending := authorization.Status == acmez.StatusPending
	if pending && !offered {
		return fmt.Errorf("the CA offers no %s challenge for the name", c.issuer.challengeType())
	}
	if offered {
		record := txtRecord{c.issuer.DNSCommand, challenge.DNS01TXTRecordName() + ".", challenge.DNS01KeyAuthorization(), c.log}
		defer record.cleanUp(ctx)
		if pending && challenge.Status == acmez.StatusPending {
			if err := record.present(ctx, c.issuer.dnsWait()); err != nil {
				return err
			}
			if err := c.initiate(ctx, challenge); err != nil {
				return err
			}
		}
	}
	return c.awaitValidation(ctx, authorization)
}

// challengeOf returns the challenge of the issuer's type.
func (c *caClient) challengeOf(authorization acmez.Authorization) (_ acmez.Challenge, offered bool) {
	i := slices.IndexFunc(authorization.Challenges, func(ch acmez.Challenge) bool { return ch.Type == c.issuer.challengeType() })
	if i < 0 {
		return acmez.Challenge{}, false
	}
	return authorization.Challenges[i], true
}

func (c *caClient) initiate(ctx context.Context, challenge acmez.Challenge) error {
	c.client.HTTPClient.Timeout = challengeTimeout
	defer func() { c.client.HTTPClient.Timeout = requestTimeout }()
	_, err := c.client.InitiateChallenge(ctx, c.account, challenge)
	return err
}

// awaitValidation returns the result of a challenge that has begun. An unfinished one can have an error (RFC 8555, 8.2). While it is
// processing, the CA tries again by itself. If it is pending, as at step-ca, only another attempt makes the CA try again.
func (c *caClient) awaitValidation(ctx context.Context, authorization acmez.Authorization) (err error) {
	deadline := c.transport.now().Add(pollTimeout)
	lastError := errors.New("the CA did not finish the validation in time")
	for authorization.Status == acmez.StatusPending {
		now := c.transport.now()
		pause := max(pollInterval, c.transport.pollAt.Sub(now))
		if now.Add(pause).After(deadline) {
			return lastError
		}
		sleep.For(ctx, pause)
		if authorization, err = c.client.GetAuthorization(ctx, c.account, authorization.Location); err != nil {
			return err
		}
		if challenge, _ := c.challengeOf(authorization); challenge.Error != nil && authorization.Status == acmez.StatusPending {
			lastError = *challenge.Error
			if challenge.Status == acmez.StatusPending {
				return lastError
			}
		}
	}
	_, err = c.client.PollAuthorization(ctx, c.account, authorization) // it explains a final status without a request
	return err
}
