package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/certificate"
	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// This file has the part of the write path that concerns ssls with acme.

// DeliverCertificates commits the secrets of a group's claims, by reference, in the name of the servers. Only the leader can.
func (s *Service) DeliverCertificates(ctx context.Context, group string, secrets map[string]string) error {
	var names []string
	for ref := range secrets {
		c, _ := claim.Parse(ref)
		names = append(names, c.Name)
	}
	slices.Sort(names)
	return s.commitLearned(ctx, group, "ACME update for "+firstNames(names), secrets)
}

func firstNames(names []string) string {
	const few = 3
	if more := len(names) - few; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:few], ", "), more)
	}
	return strings.Join(names, ", ")
}

// lookUpClaims adds the secrets of new claims to a transaction, and returns a problem for each that the group may not make.
func (s *Service) lookUpClaims(tx *transaction, g *state.Group, unknown *unknownSecrets) (problems resource.Problems) {
	var claims []claim.Claim
	for _, ref := range unknown.refs {
		if c, is := claim.Parse(ref); is {
			claims = append(claims, c)
			tx.heldClaims[ref], _ = secretOf(g, ref)
		}
	}
	found, refused := s.cfg.ACME.Lookup(g, claims, func(e *state.Entry) bool { return tx.editsAll || otherOwner(tx.owner, e) == "" })
	maps.Copy(tx.secrets, found)
	for _, c := range claims {
		if r := refused[c]; r != nil {
			p := resource.Problem{Object: unknown.of[c.Ref()], Path: "acme", Code: resource.CodeReference, Message: r.Reason, Hint: r.Remedy}
			if len(problems) == 0 || problems[len(problems)-1] != p {
				problems = append(problems, p)
			}
		}
	}
	return problems
}

// dropStaleClaims makes a transaction look up a claim again if the group's secret has changed since. It could otherwise replace
// a certificate that has just arrived.
func (tx *transaction) dropStaleClaims(g *state.Group) {
	for ref, then := range tx.heldClaims {
		if now, _ := secretOf(g, ref); now != then {
			delete(tx.secrets, ref)
		}
	}
}

// checkClaims returns [unknownSecrets] for the new claims that the transaction has not looked up, even if the group has secrets
// for them, and refuses those beyond a limit.
func (s *Service) checkClaims(e *evaluation) error {
	unknown := &unknownSecrets{of: map[string]resource.Key{}}
	for _, change := range e.outcome.Changes {
		for _, c := range newClaims(change) {
			if _, found := e.tx.secrets[c.Ref()]; !found && unknown.of[c.Ref()] == (resource.Key{}) {
				unknown.refs, unknown.of[c.Ref()] = append(unknown.refs, c.Ref()), change.Key
			}
		}
	}
	if len(unknown.refs) > 0 {
		return unknown
	}
	return e.refuse(s.checkNameLimits(e))
}

// lacksClaims reports whether a view has no secret for a claim of one of the objects.
func lacksClaims(v state.View, objects []*musterv1.Resource) bool {
	return slices.ContainsFunc(objects, func(r *musterv1.Resource) bool {
		return slices.ContainsFunc(claim.Of(r.GetSsl()), func(c claim.Claim) bool { return c.Secret(v.Secret).Source == "" })
	})
}

// newClaims returns the claims that a changed ssl did not make before, or made only while it was disabled.
func newClaims(c state.Change) []claim.Claim {
	var before, after *musterv1.Ssl
	if c.After != nil {
		after = c.After.Resource.GetSsl()
	}
	if c.Before != nil && (certificate.Served(c.Before.Resource.GetSsl()) || !certificate.Served(after)) {
		before = c.Before.Resource.GetSsl()
	}
	had := claim.Of(before)
	return slices.DeleteFunc(claim.Of(after), func(one claim.Claim) bool { return slices.Contains(had, one) })
}

// checkNameLimits refuses new claims beyond an issuer's max_names. A rollback must always be possible; the leader then orders
// nothing for the names that exceed the limit.
func (s *Service) checkNameLimits(e *evaluation) (problems resource.Problems) {
	added, in := []claim.Claim{}, map[claim.Claim]resource.Key{}
	for _, change := range e.outcome.Changes {
		for _, c := range newClaims(change) {
			added, in[c] = append(added, c), change.Key
		}
	}
	if len(added) == 0 || e.commit.GetRollbackTo() != 0 || aborts(e.commit) {
		return nil
	}
	if c, r := s.cfg.ACME.CheckLimits(e.outcome.Group, added); r != nil {
		problems = append(problems, resource.Problem{Object: in[c], Path: "snis", Code: resource.CodeTooLarge, Message: r.Reason, Hint: r.Remedy})
	}
	return problems
}

// claimWarnings says what new claims serve until their certificates arrive.
func (e *evaluation) claimWarnings() []*musterv1.Warning {
	var problems resource.Problems
	for _, change := range e.outcome.Changes {
		names := map[claim.Source][]string{}
		for _, c := range newClaims(change) {
			source := c.Secret(e.outcome.Group.View().Secret).Source
			names[source] = append(names[source], c.Name)
		}
		for _, w := range []struct {
			source claim.Source
			served string
		}{{claim.SelfSigned, "a self-signed one is served"}, {claim.Inherited, "the current one stays"}} {
			if len(names[w.source]) > 0 && len(problems) < maxViolations {
				problems = append(problems, resource.Problem{
					Object: change.Key, Path: "acme", Hint: "`muster acme status --wait` waits for it",
					Message: fmt.Sprintf("the issuer has sent no certificate for %s yet, so %s", firstNames(names[w.source]), w.served),
				})
			}
		}
	}
	return asWarnings(problems, e.commit.GetChanges())
}
