package acme

import (
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/claim"
	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// Status returns the names that a group's enabled ssls claim, ordered by issuer and name. It judges by the certificates that the group
// has, and by the clock.
func (m *Manager) Status(g *state.Group) (names []*musterv1.AcmeName) {
	claims := claimsOf(g)
	if len(claims) == 0 {
		return nil
	}
	r := reporter{view: m.newView(m.recentIssuers()), group: g.ID(), live: sync.OnceValue(func() int { return m.cfg.Fleet.Live(g.ID()) }), counted: map[string]int{}}
	for _, c := range claims {
		if c.enabled {
			names = append(names, r.status(c))
		}
	}
	return names
}

// IssuersOf returns the sorted names of the issuers that a group may use.
func (m *Manager) IssuersOf(group string) (names []string) {
	for name, issuer := range m.recentIssuers() {
		if issuer.Serves(group) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// reporter makes the status of one group.
type reporter struct {
	view
	group   string
	live    func() int
	counted map[string]int // the names that count against max_names, by issuer
}

func (r reporter) status(c *groupClaim) *musterv1.AcmeName {
	record := r.record(c.Claim)
	n := &musterv1.AcmeName{Group: r.group, Issuer: c.Issuer, Name: c.Name, Ssl: display.Key(c.ssl.Resource)}
	from, until := timeOf(record.GetNotBefore()), timeOf(record.GetNotAfter())
	if c.secret.Cert != record.GetChain() && c.secret.Source != claim.SelfSigned {
		if leaf := leafOf(c.secret.Cert); leaf != nil {
			from, until = leaf.NotBefore, leaf.NotAfter
		}
	}
	if c.secret.Source == claim.Issued || c.secret.Source == claim.Inherited {
		n.ExpiresAt = timestamppb.New(until)
	}
	failure := r.failure(c)
	if r.refusal(c) == nil {
		r.addSchedule(n, c)
	}
	// A renewal and its delivery take a small part of the lifetime, unless something that no record knows holds them up.
	overdue := r.now.After(latestRenewal(from, until).Add(max(until.Sub(from)/20, 2*maxSettleTime)))
	replacing := record.GetRenewAt() == nil || record.GetDirectory() != r.directory(c.Issuer) || (c.secret.Cert != record.GetChain() && !record.GetRoutine())
	switch issued := c.secret.Source == claim.Issued; {
	case issued && r.now.After(until):
		n.State, n.Reason = musterv1.AcmeState_ACME_STATE_EXPIRED, failure
		if failure == "" { // only then the issuer is sure to exist
			n.Reason = r.delay(c)
		}
	case failure != "":
		n.State, n.Reason = musterv1.AcmeState_ACME_STATE_FAILING, failure
	case issued && overdue:
		n.State, n.Reason = musterv1.AcmeState_ACME_STATE_FAILING, "the renewal is overdue: "+r.delay(c)
	case !issued, replacing, r.lacksAccount(c):
		n.State, n.Reason = musterv1.AcmeState_ACME_STATE_PENDING, r.delay(c)
	case isStaging(record.GetDirectory()):
		n.State, n.Reason = musterv1.AcmeState_ACME_STATE_ISSUED, "the certificate is from a staging CA, so clients refuse it"
	default:
		n.State = musterv1.AcmeState_ACME_STATE_ISSUED
	}
	return n
}

// refusal returns why nothing is ordered for the group's claim, whatever the CA would say; nil if it may be.
func (r reporter) refusal(c *groupClaim) *Refusal {
	i, refusal := r.issuers.permit(r.group, c.Claim)
	if i == nil || counts(r.record(c.Claim), r.group) {
		return refusal
	}
	if _, known := r.counted[c.Issuer]; !known {
		r.counted[c.Issuer] = len(countedNames(r.State, c.Issuer, r.group))
	}
	if r.counted[c.Issuer] >= i.maxNames() {
		return i.tooManyNames(c.Issuer)
	}
	return nil
}

// failure returns why a claim gets no certificate although it needs one, or will not when it does; "" if nothing has failed.
func (r reporter) failure(c *groupClaim) string {
	record, account := r.record(c.Claim), r.account(c.Issuer)
	// An account's error stays when nothing is due any more, and is outdated then.
	recent := r.now.Before(timeOf(account.GetNextAttemptAt()).Add(10 * retryInterval))
	switch refusal := r.refusal(c); {
	case refusal != nil:
		return refusal.Error()
	case r.sparesRecord(c.Claim), r.sparesSecret(c.Claim, c.secret) && record.GetDirectory() == r.directory(c.Issuer):
		return stagingRefusal().Error()
	case !r.needsOrder(c.Claim) && !r.lacksAccount(c):
		return ""
	case account.GetError() != "" && recent && c.stable:
		return account.GetError()
	case c.stable && !counts(record, r.group) && r.retriesForGroup(c.Claim) && !earliestRequest(record, r.now).After(r.now):
		return "" // the leader's next step requests an attempt
	}
	return record.GetError()
}

// lacksAccount reports whether the issuer could not renew a claim now. A claim that a rollout adds causes no registration.
func (r reporter) lacksAccount(c *groupClaim) bool {
	return c.stable && !isRegistered(r.account(c.Issuer), r.directory(c.Issuer))
}

// delay says what a claim without a failure waits for.
func (r reporter) delay(c *groupClaim) string {
	switch record := r.record(c.Claim); {
	case !r.needsOrder(c.Claim) && r.lacksAccount(c):
		return "the issuer's account has yet to be registered"
	case !r.needsOrder(c.Claim):
		return "the leader has a certificate, and has yet to give it to the group"
	case !c.stable:
		return "it is ordered when the rollout has finished"
	case record.GetAttempting():
		return claim.OrderRunning
	case r.issuers[c.Issuer].DNSCommand == "" && r.live() == 0:
		return "no data plane of the group is connected to respond to the CA's challenge"
	}
	return claim.OrderDue
}

func (r reporter) addSchedule(n *musterv1.AcmeName, c *groupClaim) {
	record, account := r.record(c.Claim), r.account(c.Issuer)
	n.Failures = endedFailures(record)
	times := []*timestamppb.Timestamp{record.GetNextAttemptAt(), account.GetNextAttemptAt()}
	switch {
	case r.sparesRecord(c.Claim):
		times = append(times, record.GetNotAfter())
	case !r.needsOrder(c.Claim) && !r.lacksAccount(c):
		times = append(times, record.GetRenewAt())
	}
	var next time.Time
	for _, t := range times {
		if timeOf(t).After(next) && timeOf(t).After(r.now) && c.stable {
			next, n.NextAttemptAt = timeOf(t), t
		}
	}
}
