package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/openid"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/discovery"
)

const (
	// documentsTimeout bounds reading discovery documents for a transaction, whose caller waits.
	documentsTimeout = 3 * time.Second
	// maxDocuments is how many a group may use for the leader to read further ones.
	maxDocuments = 100
)

// unreadDocuments are the URLs of discovery documents that a transaction needs and has not tried to read.
type unreadDocuments struct {
	urls map[string]string // by openid.DocumentURL
}

func (e *unreadDocuments) Error() string { return "discovery documents have not been read" }

// documentRefusal returns why the leader does not read a new document for a group, or nil.
func (s *Service) documentRefusal(v state.View, document string, used func() int) error {
	switch at := openid.Address(document, v.Secret); {
	case at == "":
		return errors.New("the field is not a plain URL")
	case !discovery.Hosts(s.cfg.DiscoveryHosts).Allows(at):
		return discovery.Hosts(s.cfg.DiscoveryHosts).NotAllowed(at)
	case used() > maxDocuments:
		return fmt.Errorf("the group uses more than %d documents", maxDocuments)
	}
	return nil
}

// documentCount returns a function that counts a group's documents when it is first called.
func documentCount(v state.View) func() int {
	return sync.OnceValue(func() int { return len(slices.Collect(v.Documents())) })
}

// checkDocuments returns *unreadDocuments if changed objects use documents that should be read first.
func (s *Service) checkDocuments(tx *transaction, after state.Outcome) error {
	v, unread := after.Group.View(), &unreadDocuments{map[string]string{}}
	used := documentCount(v)
	for _, c := range after.Changes {
		if c.After == nil {
			continue
		}
		at := openid.DocumentURL(c.After.Resource)
		if at == "" {
			continue
		}
		_, tried := tx.documents[at]
		if _, known := v.Secret(at); !known && !tried && s.documentRefusal(v, at, used) == nil {
			unread.urls[at] = openid.Address(at, v.Secret)
		}
	}
	if len(unread.urls) > 0 {
		return unread
	}
	return nil
}

// readDocuments adds documents to a transaction, which continues without those that cannot be read. It is
// called while other transactions of the group can go on.
func (s *Service) readDocuments(ctx context.Context, tx *transaction, unread *unreadDocuments) {
	ctx, cancel := context.WithTimeout(ctx, documentsTimeout)
	defer cancel()
	if tx.documents == nil {
		tx.documents = map[string]error{}
	}
	if tx.secrets == nil {
		tx.secrets = map[string]string{}
	}
	results := discovery.Hosts(s.cfg.DiscoveryHosts).Read(ctx, &s.discoveryNames, slices.Collect(maps.Values(unread.urls)))
	for document, at := range unread.urls {
		tx.documents[document] = readError(document, results[at].Err)
		if results[at].Err == nil {
			tx.secrets[document] = results[at].Summary
		}
	}
}

// readError returns the error of reading a document. That of a secret URL is replaced, since it may name the host.
func readError(document string, err error) error {
	if _, answered := errors.AsType[*openid.StatusError](err); err != nil && !answered && strings.HasPrefix(document, openid.SecretURL) {
		return errors.New("the URL in the secret gives no valid document")
	}
	return err
}

// assumesUnread reports whether a warning of validation guesses what openIDWarnings knows.
func assumesUnread(w *musterv1.Warning) bool {
	return strings.HasPrefix(w.GetMessage(), openid.UnlessRead)
}

// openIDWarnings warns of what depends on the servers and the group, which validation does not know.
func (s *Service) openIDWarnings(tx *transaction, v state.View, changes []*musterv1.Change) (warnings []*musterv1.Warning) {
	used := documentCount(v)
	for i, c := range changes {
		if openid.Config(c.GetPut()) == nil {
			continue
		}
		key := resource.KeyOf(c.GetPut())
		e, found := v.Get(key)
		if !found {
			continue
		}
		warn := func(field, message, hint string) {
			warnings = append(warnings, &musterv1.Warning{Field: putPath(i, key) + ".plugins." + openid.Plugin + "." + field, Message: message, Hint: hint})
		}
		at := openid.DocumentURL(e.Resource)
		if _, known := v.Secret(at); !known && len(openid.Derived(e.Resource)) > 0 {
			cause := cmp.Or(tx.documents[at], s.documentRefusal(v, at, used), errors.New("the leader tries again every minute"))
			hint := "copy these to the fields of the same names and the issuer to claim_validator.issuer.valid_issuers; or " +
				cmp.Or(s.hostHint(v, e), "let the servers read it")
			warn("discovery", fmt.Sprintf("the document was not read (%v); without it muster has to guess %s", cause, strings.Join(openid.Derived(e.Resource), ", ")), hint)
		}
	}
	return warnings
}

// RefreshDocuments reads the discovery documents of all groups again and commits those that changed.
// Only the leader does. It returns what failed; those groups keep the documents that they have.
func (s *Service) RefreshDocuments(ctx context.Context) error {
	if _, _, leader := s.cfg.Store.Leader(); !leader {
		return nil
	}
	type use struct{ group, document, url, stored string }
	var uses []use
	var urls []string
	for g := range s.cfg.Store.State().Groups() {
		used := documentCount(g.View())
		for _, document := range onBothSides(g, state.View.Documents) {
			at := openid.Address(document, func(ref string) (string, bool) { return secretOf(g, ref) })
			if stored, known := secretOf(g, document); at != "" && (known || s.documentRefusal(g.View(), document, used) == nil) {
				uses, urls = append(uses, use{g.ID(), document, at, stored}), append(urls, at)
			}
		}
	}
	results := discovery.Hosts(s.cfg.DiscoveryHosts).Read(ctx, &s.discoveryNames, urls)
	var errs []error
	outcomes := map[[2]string]error{} // by group and origin
	for _, u := range uses {
		parsed, _ := url.Parse(u.url) // package openid has parsed it
		name, origin := parsed.Host, parsed.Scheme+"://"+parsed.Host
		if ref, isSecret := strings.CutPrefix(u.document, openid.SecretURL); isSecret {
			name, origin = ref, ref
		}
		result := results[u.url]
		err := readError(u.document, result.Err)
		if err == nil && result.Summary != u.stored {
			err = s.commitLearned(ctx, u.group, "new discovery document of "+name, map[string]string{u.document: result.Summary})
		}
		if invalid, ok := errors.AsType[*invalidError](err); ok { // its message may quote a secret
			err = fmt.Errorf("the new one is not valid for %s, keeping the old one", invalid.violations[0].field)
		}
		if err != nil {
			err = fmt.Errorf("discovery document: %w", err)
			errs = append(errs, fmt.Errorf("group %q: %s: %w", u.group, name, err))
		}
		// Services are listed by host, so one document must not hide the failure of another.
		host := [2]string{u.group, origin}
		outcomes[host] = cmp.Or(outcomes[host], err)
	}
	for host, err := range outcomes {
		s.cfg.Fleet.Dependencies().Report(host[0], openid.Plugin, host[1], err)
	}
	return errors.Join(errs...)
}
