package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/auth"
)

// Secrets looks up the secrets to which a group's resources refer.
type Secrets interface {
	// Lookup returns the secrets that were found, by reference, and for each of the others
	// the reason, without the secret.
	Lookup(ctx context.Context, group string, refs []string) (found map[string]string, failed map[string]error)
}

const (
	// secretsTimeout bounds the lookup for a transaction, whose caller waits, and refreshTimeout
	// that of all secrets of a group.
	secretsTimeout = 5 * time.Second
	refreshTimeout = time.Minute
	// secretsAuthor is recorded with revisions in which only secrets changed.
	secretsAuthor = "muster"
)

// unknownSecrets are references of a transaction whose secrets the group does not have yet.
type unknownSecrets struct {
	refs []string
	of   map[string]resource.Key // the first resource with each
}

func (e *unknownSecrets) Error() string {
	return "cannot resolve the secrets: " + strings.Join(e.refs, ", ")
}

// checkSecrets checks the changed resources with the secrets that they refer to.
func (s *Service) checkSecrets(after *state.Group, changes []state.Change) (resource.Problems, error) {
	unknown := &unknownSecrets{of: map[string]resource.Key{}}
	validator := resource.Validator{Plugins: s.cfg.Plugins, Now: s.cfg.Now()}
	var problems resource.Problems
	for _, c := range changes {
		if c.After == nil || c.After.Served() == c.After.Resource {
			continue
		}
		for _, ref := range resource.SecretRefs(c.After.Resource) {
			if _, known := after.View().Secret(ref); !known && unknown.of[ref] == (resource.Key{}) {
				unknown.refs, unknown.of[ref] = append(unknown.refs, ref), c.Key
			}
		}
		var old resource.Problems // tolerated, as in prepareObjects
		if c.Before != nil {
			old = validator.Resource(c.Before.Served())
		}
		for _, p := range validator.Resource(c.After.Served()) {
			if !p.Warning && !hasProblem(old, p) {
				p.Message = "with its secrets resolved: " + p.Message
				problems = append(problems, p)
			}
		}
	}
	if len(unknown.refs) > 0 {
		return nil, unknown
	}
	return problems, nil
}

// lookUp adds the secrets to a transaction that it lacks. It is called while other
// transactions of the group can go on.
func (s *Service) lookUp(ctx context.Context, tx *transaction, group string, unknown *unknownSecrets) error {
	ctx, cancel := context.WithTimeout(ctx, secretsTimeout)
	defer cancel()
	found, failed := s.cfg.Secrets.Lookup(ctx, group, unknown.refs)
	var problems resource.Problems
	for _, ref := range unknown.refs {
		if _, ok := found[ref]; !ok {
			problems = append(problems, resource.Problem{
				Object: unknown.of[ref], Code: resource.CodeReference, Message: fmt.Sprintf("%s: %v", ref, failed[ref]),
			})
		}
	}
	if len(problems) > 0 {
		return &invalidError{violationsOf(problems, tx.forward.GetCommit().GetChanges())}
	}
	if tx.secrets == nil {
		tx.secrets = map[string]string{}
	}
	for ref, secret := range found {
		tx.secrets[ref] = secret
	}
	return nil
}

// RefreshSecrets looks up the secrets of all groups again and commits those that changed. Only
// the leader does. It returns what failed; those groups keep the secrets that they have.
func (s *Service) RefreshSecrets(ctx context.Context) error {
	var errs []error
	for g := range s.cfg.Store.State().Groups() {
		if _, _, leader := s.cfg.Store.Leader(); !leader || ctx.Err() != nil {
			break
		}
		if refs := slices.Collect(g.View().SecretRefs()); len(refs) > 0 {
			errs = append(errs, s.refreshGroup(ctx, g, refs))
		}
	}
	return errors.Join(errs...)
}

func (s *Service) refreshGroup(ctx context.Context, g *state.Group, refs []string) error {
	lookup, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	found, failed := s.cfg.Secrets.Lookup(lookup, g.ID(), refs)
	var errs []error
	changed := map[string]string{}
	for _, ref := range refs {
		if err := failed[ref]; err != nil {
			errs = append(errs, fmt.Errorf("group %q: %s: %w", g.ID(), ref, err))
		} else if old, known := g.View().Secret(ref); !known || old != found[ref] {
			changed[ref] = found[ref]
		}
	}
	if len(changed) > 0 {
		errs = append(errs, s.commitSecrets(ctx, g.ID(), changed))
	}
	return errors.Join(errs...)
}

// commitSecrets commits new secrets; if one of several is faulty, each by itself.
func (s *Service) commitSecrets(ctx context.Context, group string, secrets map[string]string) error {
	refs := make([]string, 0, len(secrets))
	for ref := range secrets {
		refs = append(refs, ref)
	}
	slices.Sort(refs)
	message := "new secrets: " + strings.Join(refs, ", ")
	if len(message) > state.MaxMessage {
		message = fmt.Sprintf("%d new secrets", len(refs))
	}
	tx := &transaction{
		group: group, secrets: secrets, counted: true,
		command: func(*state.Group) (*musterv1.CommitCommand, []*musterv1.Warning, error) {
			return &musterv1.CommitCommand{Message: message}, nil, nil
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
	var invalid *invalidError
	if !errors.As(err, &invalid) {
		return err
	}
	if len(refs) == 1 {
		// A message may quote the secret, and this one is logged.
		return fmt.Errorf("group %q: %s: the new secret is not valid for %s, keeping the old one", group, refs[0], invalid.violations[0].field)
	}
	var errs []error
	for _, ref := range refs {
		errs = append(errs, s.commitSecrets(ctx, group, map[string]string{ref: secrets[ref]}))
	}
	return errors.Join(errs...)
}
