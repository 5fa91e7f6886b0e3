package admin

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/certificate"
	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// This file checks the certificates that no request has shown: those of secret managers, and of earlier revisions.

// renewalError refuses a secret manager's new certificate. Its text quotes no secret.
type renewalError struct{ object, reason string }

func (e *renewalError) Error() string {
	return fmt.Sprintf("the new certificate of %s %s, keeping the old one", e.object, e.reason)
}

// checkRenewals refuses new secrets that make an object's certificates worse.
func checkRenewals(changes []state.Change, now time.Time) error {
	for _, c := range changes {
		if c.Before == nil || c.After == nil || c.After.Resource.GetSsl().GetAcme() != "" { // a claim must not hold back the others of its ssl
			continue
		}
		if reason := certificate.Regression(c.Before.Served(), c.After.Served(), now); reason != "" {
			return &renewalError{display.TitleOf(c.After.Resource), reason}
		}
	}
	return nil
}

// certificateWarnings names the expired certificates and uncovered snis that prepareObjects has not seen.
func (s *Service) certificateWarnings(e *evaluation) []*musterv1.Warning {
	var problems resource.Problems
	for _, c := range e.outcome.Changes {
		if c.After == nil {
			continue
		}
		for _, slot := range certificate.Slots(c.After.Served()) {
			written := slot.In(c.After.Resource)
			fromManager := slices.ContainsFunc(written.Certs(), resource.IsSecretRef)
			restored := e.commit.GetRollbackTo() != 0
			if !restored && !fromManager && !slices.ContainsFunc(written.Keys(), resource.IsSecretRef) {
				continue
			}
			if cert := slot.Chains().Expired(s.cfg.Now(), nil); cert != nil {
				problems = append(problems, resource.Problem{Object: c.Key, Path: slot.Path, Message: "a certificate " + certificate.ExpiredAt(cert), Hint: "renew it"})
			}
			if message := certificate.CoverageWarning(c.After.Served().GetSsl()); message != "" && (restored || fromManager) {
				problems = append(problems, resource.Problem{Object: c.Key, Path: "snis", Message: message, Hint: certificate.CoverageHint})
			}
		}
	}
	return asWarnings(problems, e.commit.GetChanges())
}

// renewalUnits divides new secrets into those that can be committed by themselves. A certificate needs its key, and the other
// certificates of its ssl, to which a name may have moved.
func renewalUnits(g *state.Group, changed map[string]string) (units []map[string]string) {
	partners := map[string][]string{}
	for _, v := range []state.View{g.View(), g.Stable().View()} {
		for e := range v.Entries() {
			for _, slot := range certificate.Slots(e.Resource) {
				refs := slices.DeleteFunc(slices.Concat(slot.Certs(), slot.Keys()), func(text string) bool { _, is := changed[text]; return !is })
				for _, ref := range refs {
					partners[ref] = append(partners[ref], refs...)
				}
			}
		}
	}
	done := map[string]bool{}
	for _, first := range slices.Sorted(maps.Keys(changed)) {
		unit := map[string]string{}
		for queue := []string{first}; len(queue) > 0; queue = queue[1:] {
			if ref := queue[0]; !done[ref] {
				done[ref], unit[ref], queue = true, changed[ref], append(queue, partners[ref]...)
			}
		}
		if len(unit) > 0 {
			units = append(units, unit)
		}
	}
	return units
}
