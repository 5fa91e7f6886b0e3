package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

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

// dropKnownClaims keeps a user's transaction from replacing a certificate that the group got after the lookup.
func (tx *transaction) dropKnownClaims(g *state.Group) {
	if tx.forward != nil {
		maps.DeleteFunc(tx.secrets, func(ref, _ string) bool {
			_, known := g.View().Secret(ref)
			return known && strings.HasPrefix(ref, claim.Prefix)
		})
	}
}

// lacksClaims reports whether a view has no secret for a claim of one of the objects.
func lacksClaims(v state.View, objects []*musterv1.Resource) bool {
	return slices.ContainsFunc(objects, func(r *musterv1.Resource) bool {
		return slices.ContainsFunc(claim.Of(r.GetSsl()), func(c claim.Claim) bool { return c.Secret(v.Secret).Source == "" })
	})
}

// newClaims returns the claims of a changed ssl that the group did not make before.
func (e *evaluation) newClaims(c state.Change) []claim.Claim {
	if c.After == nil {
		return nil
	}
	return slices.DeleteFunc(claim.Of(c.After.Resource.GetSsl()), func(c claim.Claim) bool { return c.Secret(e.before.View().Secret).Source != "" })
}

// checkNameLimits refuses new claims beyond an issuer's max_names. A rollback must always be possible; the leader then orders
// nothing for the names that exceed the limit.
func (s *Service) checkNameLimits(e *evaluation) (problems resource.Problems) {
	added, in := []claim.Claim{}, map[claim.Claim]resource.Key{}
	for _, change := range e.outcome.Changes {
		for _, c := range e.newClaims(change) {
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
		for _, c := range e.newClaims(change) {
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
