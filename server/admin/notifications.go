package admin

import (
	"fmt"
	"net/url"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/internal/discovery"
	"github.com/musterhq/muster/server/internal/notify"
)

// maxWebhookURL is in bytes.
const maxWebhookURL = 2048

// checkWebhook refuses a URL that no administrator has allowed, because the leader calls it. The error does not
// quote the URL.
func (s *Service) checkWebhook(field, address string) error {
	hosts := discovery.Hosts(s.cfg.RolloutWebhookHosts)
	switch u, err := url.Parse(address); {
	case err != nil || u.Hostname() == "" || (u.Scheme != "http" && u.Scheme != "https"):
		return &state.InvalidError{Field: field, Reason: "the webhook must be an https:// or http:// URL on one of the servers' rollout_webhook_hosts"}
	case !hosts.Allows(address):
		return &state.InvalidError{Field: field, Reason: "the host of the webhook is not in the servers' rollout_webhook_hosts" + hosts.Hint(address)}
	}
	return nil
}

// prepareNotifications checks the webhook that a request sets, and leaves in g what belongs in the log. It returns the
// secret if it had to generate one.
func (s *Service) prepareNotifications(g *musterv1.Group) (generated string, err error) {
	const field = "group." + state.FieldNotifications
	address, secret := g.GetNotifications().GetUrl(), g.GetNotifications().GetSecret()
	g.Notifications = nil
	switch {
	case address == "" && secret == "":
		return "", nil
	case len(address) > maxWebhookURL:
		return "", &state.InvalidError{Field: field + ".url", Reason: fmt.Sprintf("is longer than %d bytes", maxWebhookURL)}
	case address != state.Mask:
		if err := s.checkWebhook(field+".url", address); err != nil {
			return "", err
		}
	}
	if secret == "" {
		generated = notify.NewSecret()
		secret = generated
	} else if err := notify.CheckSecret(secret); err != nil && secret != state.Mask {
		return "", &state.InvalidError{Field: field + ".secret", Reason: err.Error()}
	}
	g.Notifications = &musterv1.Notifications{Url: address, Secret: secret}
	return generated, nil
}

// written returns the group after a write, with the secret that was generated for it. A repeated request stored the
// secret of its first attempt, which stays masked.
func written(res state.Result, generated string) *musterv1.Group {
	g := shown(res.Group)
	if generated != "" && !res.Replayed && g.GetNotifications() != nil {
		g.Notifications.Secret = generated
	}
	return g
}
