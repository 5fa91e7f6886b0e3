package auth

import (
	"context"
	"crypto/sha256"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// laggingStore gets the leader's state only by ReadIndex, which takes a while.
type laggingStore struct {
	leader *state.State
	own    atomic.Pointer[state.State]
	takes  time.Duration
	reads  atomic.Int32
}

func (s *laggingStore) State() *state.State { return s.own.Load() }

func (s *laggingStore) ReadIndex(ctx context.Context) error {
	s.reads.Add(1)
	if !sleep.For(ctx, s.takes) {
		return ctx.Err()
	}
	s.own.Store(s.leader)
	return nil
}

func TestIdentify_CatchesUpBeforeItRefusesAKey(t *testing.T) {
	hash := sha256.Sum256([]byte("new"))
	leader, result := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_ChangeApiKeys{ChangeApiKeys: &musterv1.ChangeApiKeysCommand{
		Change: &musterv1.ChangeApiKeysCommand_Create{Create: &musterv1.ApiKey{Name: "new", Sha256: hash[:], Grant: &musterv1.Grant{Role: musterv1.Role_ROLE_VIEWER, AllGroups: true}}},
	}}})
	if result.Err != nil {
		t.Fatal(result.Err)
	}
	for name, c := range map[string]struct {
		key   string
		takes time.Duration
		want  error
	}{
		"a new key":   {"new", time.Millisecond, nil},
		"a wrong key": {"wrong", time.Millisecond, errWrongKey},
		"cut off":     {"new", time.Hour, errUnknownKey},
	} {
		synctest.Test(t, func(t *testing.T) {
			store := &laggingStore{leader: leader, takes: c.takes}
			store.own.Store(state.New())
			a, began := New(Config{Store: store, Keys: NewKeys()}), time.Now()
			var callers sync.WaitGroup
			for range 100 {
				callers.Go(func() {
					if _, err := a.identify(t.Context(), c.key); !errors.Is(err, c.want) {
						t.Errorf("%s: %v, want %v", name, err, c.want)
					}
				})
			}
			callers.Wait()
			if reads := store.reads.Load(); (reads > 2 && c.takes < catchUpTimeout) || time.Since(began) > catchUpTimeout {
				t.Errorf("%s: 100 callers caused %d reads, and waited %s", name, reads, time.Since(began))
			}
		})
	}
}
