package console

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/hex"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// sessionLifetime is how long a session lasts after the sign-in.
	sessionLifetime = 12 * time.Hour
	// linkLifetime is how long a sign-in link can be used.
	linkLifetime = time.Hour
	// sessionsPerName bounds the sessions and links of one key or person on one server. One more ends the oldest.
	sessionsPerName = 64
)

// credential returns the current API key or ID token of a session; an empty one if it has ended.
type credential func(context.Context) (string, error)

// session is a sign-in, or a link that can be exchanged for one.
type session struct {
	id         string
	token      string // empty for a link
	name       string
	credential credential
	ends       time.Time
}

// sessions are those of one server. Its methods may be called concurrently.
type sessions struct {
	server string
	now    func() time.Time

	mu     sync.Mutex
	byID   map[string]*session
	byName map[string][]*session // oldest first
}

func newSessions(server string, now func() time.Time) *sessions {
	return &sessions{server: server, now: now, byID: map[string]*session{}, byName: map[string][]*session{}}
}

// holderOf returns the id of the server that created a session.
func holderOf(id string) (server string, ok bool) {
	encoded, _, ok := strings.Cut(id, ".")
	decoded, err := hex.DecodeString(encoded)
	return string(decoded), ok && err == nil
}

// start adds a session.
func (all *sessions) start(name string, c credential) *session {
	return all.add(&session{name: name, credential: c, token: rand.Text(), ends: all.now().Add(sessionLifetime)})
}

// link adds a link, and returns its secret.
func (all *sessions) link(name string, c credential) string {
	return all.add(&session{name: name, credential: c, ends: all.now().Add(linkLifetime)}).id
}

func (all *sessions) add(s *session) *session {
	s.id = hex.EncodeToString([]byte(all.server)) + "." + rand.Text()
	all.mu.Lock()
	defer all.mu.Unlock()
	now := all.now()
	for _, old := range all.byID {
		if !now.Before(old.ends) {
			all.remove(old)
		}
	}
	if own := all.byName[s.name]; len(own) >= sessionsPerName {
		all.remove(own[0])
	}
	all.byID[s.id], all.byName[s.name] = s, append(all.byName[s.name], s)
	return s
}

// find returns the session with an id and a token, or with an empty token the link; nil if there is none.
// With end, it is found for the last time.
func (all *sessions) find(id, token string, end bool) *session {
	all.mu.Lock()
	defer all.mu.Unlock()
	s := all.byID[id]
	if s == nil || subtle.ConstantTimeCompare([]byte(s.token), []byte(token)) != 1 || !all.now().Before(s.ends) {
		return nil
	}
	if end {
		all.remove(s)
	}
	return s
}

// remove needs the lock.
func (all *sessions) remove(s *session) {
	delete(all.byID, s.id)
	all.byName[s.name] = slices.DeleteFunc(all.byName[s.name], func(o *session) bool { return o == s })
	if len(all.byName[s.name]) == 0 {
		delete(all.byName, s.name)
	}
}
