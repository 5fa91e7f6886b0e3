package admin

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/claim"
	"github.com/musterhq/muster/internal/overlap"
	"github.com/musterhq/muster/internal/secretref"
	"github.com/musterhq/muster/internal/steering"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/secrets"
)

// Secrets looks up the secrets to which a group's resources refer.
type Secrets interface {
	// Lookup returns the secrets that were found, by reference, and for each of the others
	// the reason, without the secret. A reason that matches secrets.ErrNotFound means that the
	// secret was deleted, so that it must stop working.
	Lookup(ctx context.Context, group string, refs []string) (found map[string]string, failed map[string]error)
}

const (
	// refreshTimeout bounds a lookup of secrets.
	refreshTimeout = time.Minute
	// secretsAuthor is recorded with revisions in which only secrets changed.
	secretsAuthor = steering.Servers
	// secretsSlack lets a group at its limit on the compiled size take renewed secrets that are longer.
	secretsSlack = 1 << 20
)

// unknownSecrets are references of a transaction whose secrets the group does not have yet.
type unknownSecrets struct {
	refs []string
	of   map[string]resource.Key // the first resource with each
}

func (e *unknownSecrets) Error() string {
	return "cannot resolve the secrets: " + strings.Join(e.refs, ", ")
}

// checkSecrets checks the changed resources with the secrets that they refer to. Deleted secrets
// count as unknown unless tolerateDeleted is set.
func (s *Service) checkSecrets(after *state.Group, changes []state.Change, tolerateDeleted bool) (resource.Problems, error) {
	unknown := &unknownSecrets{of: map[string]resource.Key{}}
	var problems resource.Problems
	for _, c := range changes {
		if c.After == nil || c.After.Served() == c.After.Resource {
			continue
		}
		for _, ref := range resource.SecretRefs(c.After.Resource) {
			if tolerateDeleted && after.View().SecretDeleted(ref) {
				continue
			}
			if _, known := after.View().Secret(ref); !known && unknown.of[ref] == (resource.Key{}) {
				unknown.refs, unknown.of[ref] = append(unknown.refs, ref), c.Key
			}
		}
		if tolerateDeleted && len(after.View().DeletedSecrets(c.After)) > 0 {
			continue // it is closed, and is checked when it gets its last secret back
		}
		if c.After.Resource.GetSsl().GetAcme() != "" {
			continue // the servers made or checked each pair
		}
		validator := s.validator(after.View(), nil)
		var old resource.Problems // tolerated, as in prepareObjects
		if c.Before != nil {
			old = validator.Resource(c.Before.Served())
		}
		for _, p := range validator.Resource(c.After.Served()) {
			if !p.Warning && !hasProblem(old, p) {
				p.Message = whenResolved + p.Message
				problems = append(problems, p)
			}
		}
	}
	if len(unknown.refs) > 0 {
		return nil, unknown
	}
	return problems, nil
}

// withoutSecrets returns problems so that they quote no secret to which their objects refer.
func withoutSecrets(v state.View, problems resource.Problems) resource.Problems {
	problems = slices.Clone(problems)
	fields, secrets := map[resource.Key]secretref.Fields{}, map[resource.Key][]string{}
	for i, p := range problems {
		e, found := v.Get(p.Object)
		if !found || e.Served() == e.Resource || overlap.IsTie(p) {
			continue
		}
		if fields[p.Object] == nil {
			fields[p.Object] = secretref.In(e.Resource)
			for _, ref := range resource.SecretRefs(e.Resource) {
				secret, _ := v.Secret(ref)
				secrets[p.Object] = append(secrets[p.Object], secret)
			}
		}
		var resolved bool
		p.Message, resolved = strings.CutPrefix(p.Message, whenResolved)
		if problems[i] = fields[p.Object].Hide(p, secrets[p.Object]); resolved {
			problems[i].Message = whenResolved + problems[i].Message
		}
	}
	return problems
}

const whenResolved = "with its secrets resolved: "

// lookUp adds the secrets to a transaction that it lacks. It is called while other
// transactions of the group can go on.
func (s *Service) lookUp(ctx context.Context, tx *transaction, g *state.Group, unknown *unknownSecrets) error {
	if tx.secrets == nil {
		tx.secrets = map[string]string{}
	}
	if tx.heldClaims == nil {
		tx.heldClaims = map[string]string{}
	}
	timeout := refreshTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)*3/4) // leaves time to commit, or to return the reasons
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	problems := s.lookUpClaims(tx, g, unknown)
	refs := withoutClaims(unknown.refs)
	found, failed := s.cfg.Secrets.Lookup(ctx, g.ID(), refs)
	hinted := map[string]bool{} // by manager
	for _, ref := range refs {
		if _, ok := found[ref]; ok {
			continue
		}
		problem := resource.Problem{Object: unknown.of[ref], Code: resource.CodeReference, Message: fmt.Sprintf("%s: %v", ref, failed[ref])}
		if manager := secrets.ManagerOf(ref); errors.Is(failed[ref], secrets.ErrNoManager) && !hinted[manager] {
			hinted[manager] = true
			problem.Hint = managerHint(manager, failed)
		}
		problems = append(problems, problem)
	}
	if len(problems) > 0 {
		return &invalidError{violationsOf(problems, tx.forward.GetCommit().GetChanges())}
	}
	for ref, secret := range found {
		tx.secrets[ref] = secret
	}
	return nil
}

// commitLearned commits secrets or discovery documents, and deleted secrets, in the name of the servers.
func (s *Service) commitLearned(ctx context.Context, group, message string, secrets map[string]string, deleted ...string) error {
	tx := &transaction{
		group: group, secrets: secrets, counted: true, slack: secretsSlack,
		command: func(*state.Group) (draft, error) {
			return draft{commit: &musterv1.CommitCommand{Message: message, DeletedSecrets: deleted}}, nil
		},
	}
	ctx, cancel := context.WithTimeout(auth.WithIdentity(ctx, auth.Identity{Name: secretsAuthor}), commitTimeout)
	defer cancel()
	resp, err := s.commit(ctx, tx)
	if err == nil && s.cfg.Audit != nil {
		s.cfg.Audit(ctx, auth.Record{
			Call:   auth.Call{Caller: auth.Identity{Name: secretsAuthor}, Method: musterv1.AdminService_Commit_FullMethodName},
			Change: &auth.Change{Group: group, Revision: resp.GetRevision(), Objects: message},
		})
	}
	return err
}

// withoutClaims returns the references that secret managers resolve.
func withoutClaims(refs []string) []string {
	return slices.DeleteFunc(slices.Clone(refs), func(ref string) bool { return strings.HasPrefix(ref, claim.Prefix) })
}

// onBothSides returns the references of the group, and during a rollout also those of its stable side.
func onBothSides(g *state.Group, references func(state.View) iter.Seq[string]) []string {
	refs := slices.Collect(references(g.View()))
	if g.Rollout() == nil {
		return refs
	}
	return slices.Compact(slices.Sorted(slices.Values(slices.AppendSeq(refs, references(g.Stable().View())))))
}

// secretOf returns a secret or discovery document that either side has.
func secretOf(g *state.Group, ref string) (string, bool) {
	if secret, known := g.View().Secret(ref); known {
		return secret, true
	}
	return g.Stable().View().Secret(ref)
}
