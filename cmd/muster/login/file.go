package login

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/rogpeppe/go-internal/lockedfile"

	"github.com/musterhq/muster/internal/atomicfile"
)

// renewBefore is how long before its end an ID token is renewed: calls take time, and clocks differ.
const renewBefore = 30 * time.Second

// File is the path of a user's sessions. Several processes may use it at a time.
type File string

// Token returns the ID token of a session that is for all these servers, renewed if it is about to
// expire; empty if there is no such session.
func (f File) Token(ctx context.Context, servers []string, now time.Time) (token string, err error) {
	find := func(all []*Session) (due *Session) {
		token = ""
		for _, s := range all {
			if s.shares(servers) == len(servers) {
				if token = s.IDToken; s.Expires.Sub(now) < renewBefore {
					return s
				}
			}
		}
		return nil
	}
	all, err := f.read()
	if err != nil || find(all) == nil {
		return token, err
	}
	// Under the lock: providers end a session whose refresh token is used twice.
	var failed error
	err = f.edit(func(all []*Session) []*Session {
		if s := find(all); s != nil {
			if err := s.renew(ctx); !s.Expires.After(now) {
				failed = err
			}
			token = s.IDToken
		}
		return all
	})
	return token, errors.Join(failed, err)
}

// Replace removes and returns the sessions for any of these servers, and adds one for all of them
// unless it is nil.
func (f File) Replace(servers []string, added *Session) (removed []*Session, err error) {
	err = f.edit(func(all []*Session) (kept []*Session) {
		for _, s := range all {
			if s.shares(servers) > 0 {
				removed = append(removed, s)
			} else {
				kept = append(kept, s)
			}
		}
		if added == nil {
			return kept
		}
		added.Servers = servers
		return append(kept, added)
	})
	return removed, err
}

// shares counts those of the servers that the session is for.
func (s *Session) shares(servers []string) (n int) {
	for _, server := range servers {
		if s != nil && slices.Contains(s.Servers, server) {
			n++
		}
	}
	return n
}

func (f File) read() (all []*Session, err error) {
	text, err := os.ReadFile(string(f))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, &all); err != nil {
		return nil, fmt.Errorf("%s is corrupt, remove it: %w", f, err)
	}
	return all, nil
}

func (f File) edit(change func([]*Session) []*Session) error {
	path := string(f)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	unlock, err := lockedfile.MutexAt(path + ".lock").Lock()
	if err != nil {
		return err
	}
	defer unlock()
	all, err := f.read()
	if err != nil {
		return err
	}
	text, err := json.MarshalIndent(change(all), "", "  ")
	if err != nil {
		return err
	}
	return atomicfile.Write(path, text, 0o600)
}
