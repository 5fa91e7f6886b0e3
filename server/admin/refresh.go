package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/secrets"
)

const (
	// concurrentRefreshes bounds the groups whose secrets are looked up at a time.
	concurrentRefreshes = 8
	// confirmAfter is the time between the two lookups that must miss a secret for it to count as deleted.
	// Some tools replace a secret by deleting it first.
	confirmAfter = time.Second
)

// The kinds of dependencies that a refresh reports. The address is the name of the manager.
const (
	managerDependency = "secret-manager" // secrets cannot be read, and keep their values
	secretDependency  = "secret"         // secrets were deleted, or have invalid values
)

// RefreshSecrets looks up the secrets of all groups again and commits those that changed or were
// deleted. Only the leader does. It returns what failed; those groups keep the secrets that they have.
func (s *Service) RefreshSecrets(ctx context.Context) error {
	var mu sync.Mutex
	var errs []error
	var groups errgroup.Group
	groups.SetLimit(concurrentRefreshes)
	for g := range s.cfg.Store.State().Groups() {
		if _, _, leader := s.cfg.Store.Leader(); !leader || ctx.Err() != nil {
			s.cfg.Fleet.Dependencies().Reset() // only the leader calls services for groups
			break
		}
		if refs := withoutClaims(onBothSides(g, state.View.SecretRefs)); len(refs) > 0 {
			groups.Go(func() error {
				err := s.refreshGroup(ctx, g, refs)
				mu.Lock()
				defer mu.Unlock()
				errs = append(errs, err)
				return nil
			})
		}
	}
	_ = groups.Wait()
	return errors.Join(errs...)
}

func (s *Service) refreshGroup(ctx context.Context, g *state.Group, refs []string) error {
	found, failed := s.lookUpAgain(ctx, g, refs)
	changed, unreadable, unusable := map[string]string{}, map[string]error{}, map[string]error{}
	var deleted []string
	for _, ref := range refs {
		old, known := secretOf(g, ref)
		switch err := failed[ref]; {
		case errors.Is(err, secrets.ErrEmpty) && known && old == "" && !inCredential(g.View(), ref):
			// A release stored it as empty, for a field such as a Redis password, and it has not changed.
		case errors.Is(err, secrets.ErrNotFound):
			unusable[ref] = err
			if known {
				deleted = append(deleted, ref)
			}
		case err != nil:
			unreadable[ref] = err
		case !known || old != found[ref]:
			changed[ref] = found[ref]
		}
	}
	if len(deleted) > 0 {
		if err := s.commitLearned(ctx, g.ID(), secretsMessage("deleted", deleted), nil, deleted...); err != nil {
			for _, ref := range deleted {
				unusable[ref] = fmt.Errorf("it was deleted, but is still in use: %w", err)
			}
		}
	}
	if len(changed) > 0 {
		s.commitSecrets(ctx, g, changed, unusable)
	}
	return errors.Join(s.reportSecrets(g.ID(), managerDependency, refs, unreadable), s.reportSecrets(g.ID(), secretDependency, refs, unusable))
}

// inCredential reports whether a consumer or credential refers to a secret.
func inCredential(v state.View, ref string) bool {
	for _, kind := range []musterv1.Kind{musterv1.Kind_KIND_CONSUMER, musterv1.Kind_KIND_CREDENTIAL} {
		for e := range v.All(kind) {
			if slices.Contains(resource.SecretRefs(e.Resource), ref) {
				return true
			}
		}
	}
	return false
}

// lookUpAgain looks up secrets, and those that have just disappeared twice.
func (s *Service) lookUpAgain(ctx context.Context, g *state.Group, refs []string) (map[string]string, map[string]error) {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	found, failed := s.cfg.Secrets.Lookup(ctx, g.ID(), refs)
	gone := slices.DeleteFunc(slices.Clone(refs), func(ref string) bool {
		_, known := secretOf(g, ref)
		return !known || !errors.Is(failed[ref], secrets.ErrNotFound)
	})
	if len(gone) == 0 {
		return found, failed
	}
	pause, cancel := context.WithTimeout(ctx, confirmAfter)
	defer cancel()
	<-pause.Done()
	back, stillFailed := s.cfg.Secrets.Lookup(ctx, g.ID(), gone)
	for _, ref := range gone {
		failed[ref] = stillFailed[ref]
	}
	all := map[string]string{}
	maps.Copy(all, found)
	maps.Copy(all, back)
	return all, failed
}

// reportSecrets reports the first failure of each manager, or that it has none, and returns the failures.
func (s *Service) reportSecrets(group, kind string, refs []string, failures map[string]error) error {
	byManager := map[string][]string{}
	for _, ref := range refs {
		manager := secrets.ManagerOf(ref)
		byManager[manager] = append(byManager[manager], ref)
	}
	var errs []error
	for manager, refs := range byManager {
		refs = slices.DeleteFunc(refs, func(ref string) bool { return failures[ref] == nil })
		var err error
		if len(refs) > 0 {
			which := refs[0]
			if len(refs) > 1 {
				which += fmt.Sprintf(" and %d more", len(refs)-1)
			}
			err = fmt.Errorf("%s: %w", which, failures[refs[0]])
			errs = append(errs, fmt.Errorf("group %q: %w", group, err))
		}
		s.cfg.Fleet.Dependencies().Report(group, kind, manager, err)
	}
	return errors.Join(errs...)
}

// commitSecrets commits new secrets; if one of several is faulty, each of their [renewalUnits] by itself. It adds those
// that it cannot commit to failures.
func (s *Service) commitSecrets(ctx context.Context, g *state.Group, changed map[string]string, failures map[string]error) {
	commit := func(secrets map[string]string) (faulty bool) {
		refs := slices.Sorted(maps.Keys(secrets))
		err := s.commitLearned(ctx, g.ID(), secretsMessage("new", refs), secrets)
		_, faulty = errors.AsType[*renewalError](err)
		if invalid, ok := errors.AsType[*invalidError](err); ok { // a message may quote the secret, and this one is logged
			faulty, err = true, fmt.Errorf("the new secret is not valid for %s, keeping the old one", invalid.violations[0].field)
		}
		for _, ref := range refs {
			failures[ref] = err
		}
		return faulty
	}
	if !commit(changed) {
		return
	}
	if units := renewalUnits(g, changed); len(units) > 1 {
		for _, unit := range units {
			commit(unit)
		}
	}
}

func secretsMessage(what string, refs []string) string {
	if message := what + " secrets: " + strings.Join(refs, ", "); len(message) <= state.MaxMessage {
		return message
	}
	return fmt.Sprintf("%d %s secrets", len(refs), what)
}

// onlyLearns reports whether a commit is the leader's, with new secrets or documents and no changes.
func onlyLearns(commit *musterv1.CommitCommand) bool {
	return len(commit.GetChanges()) == 0 && commit.GetRollbackTo() == 0 && commit.GetLevel() == 0
}
