package doctor

import (
	"fmt"
	"slices"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// pendingLimit is longer than a first order takes, also with DNS-01.
const pendingLimit = 10 * time.Minute

// ssl returns nil if the group has no ssl with the key, which may be nil or of another kind.
func (f *Facts) ssl(group string, key *musterv1.ResourceKey) *musterv1.Ssl {
	i := slices.IndexFunc(f.Ssls[group], func(r *musterv1.Resource) bool { return r.GetSsl().GetId() == key.GetId() })
	if i < 0 || key.GetKind() != musterv1.Kind_KIND_SSL {
		return nil
	}
	return f.Ssls[group][i].GetSsl()
}

func (f *Facts) checkAcme(out *findings) string {
	names, ssls, pending := affected{}, map[problem]*musterv1.ResourceKey{}, 0
	for _, n := range f.AcmeNames {
		if n.GetState() == musterv1.AcmeState_ACME_STATE_PENDING {
			pending++
		}
		if p, found := f.acmeProblem(n); found {
			names.add(n.GetName(), p)
			ssls[p] = n.GetSsl()
		}
	}
	for p, finding := range names.report(out, "name") {
		finding.Objects = objects(ssls[p])
	}
	f.checkMissedRenewals(out)
	return fmt.Sprintf("%s issued, %d pending, none failing", count(len(f.AcmeNames)-pending, "name"), pending)
}

// acmeProblem returns the problem of a name. It is a failure if clients get no valid certificate, other than for a pending name.
func (f *Facts) acmeProblem(n *musterv1.AcmeName) (p problem, found bool) {
	group, left := n.GetGroup(), n.GetExpiresAt().AsTime().Sub(f.Now)
	p = problem{failure, group, "", remedy{action: "Correct the cause. Then wait for the next attempt, or run muster acme renew -g " + group + " NAME."}}
	switch state := n.GetState(); {
	case state == musterv1.AcmeState_ACME_STATE_ISSUED:
		return p, false
	case state == musterv1.AcmeState_ACME_STATE_PENDING:
		// The claim is at least as old as the last edit of its ssl.
		if f.Now.Sub(time.Unix(f.ssl(group, n.GetSsl()).GetUpdateTime(), 0)) < pendingLimit {
			return p, false
		}
		p.severity, p.message = warning, fmt.Sprintf("pending at issuer %s for more than %s", n.GetIssuer(), span(pendingLimit))
		p.action = "Run muster acme status -g " + group + ". HTTP-01 needs a connected data plane."
	case n.GetExpiresAt() == nil:
		p.message = fmt.Sprintf("failing at issuer %s, with only a self-signed certificate", n.GetIssuer())
	case left <= 0:
		p.message = fmt.Sprintf("expired %s ago, and not renewed by issuer %s", span(-left), n.GetIssuer())
	default:
		p.severity, p.message = warning, fmt.Sprintf("failing at issuer %s, with a certificate for %s more", n.GetIssuer(), span(left))
	}
	if n.GetReason() != "" {
		p.message += ": " + n.GetReason()
	}
	return p, true
}
