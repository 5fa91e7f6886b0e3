package join

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestKeeper_JoinsWithoutADiskAndSavesLater(t *testing.T) {
	ca := newCA()
	obstacle := writeFile(t, filepath.Join(t.TempDir(), "tls"), nil)
	token := NewToken(ca, []string{serveJoin(t, ca, func(*musterv1.JoinResponse) error { return nil })})
	cfg := KeeperConfig{Dir: obstacle, Role: relay, ID: "r", Token: token.String()}
	k := must(OpenKeeper(cfg))
	if err := k.Await(t.Context()); err != nil {
		t.Fatal(err)
	}
	if !k.Unsaved() {
		t.Error("the certificate counts as saved")
	}
	synctest.Test(t, func(t *testing.T) {
		k.changed, k.streams.opened = make(chan struct{}), make(chan struct{}) // waiting on them must let the time pass
		k.due = time.Now().Add(time.Hour)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		time.AfterFunc(30*time.Second, func() { _ = os.Remove(obstacle) })
		if err := k.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	if k.Unsaved() {
		t.Error("the certificate still counts as unsaved")
	}
	restarted := must(OpenKeeper(cfg))
	if id := restarted.Identity(); id == nil || !bytes.Equal(id.identity, k.Identity().identity) || restarted.newToken {
		t.Errorf("after a restart: has a certificate %t, needs the token %t", id != nil, restarted.newToken)
	}
}

func TestKeeper_CountsFromTheReceipt(t *testing.T) {
	const life = 10 * time.Hour
	for name, c := range map[string]struct{ ahead, want time.Duration }{
		"a right clock":      {0, 5 * time.Hour},
		"behind":             {-8 * time.Hour, 5 * time.Hour},
		"due on arrival":     {6 * time.Hour, 2 * time.Hour},
		"expired on arrival": {20 * time.Hour, time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ca := newCA()
				var log strings.Builder
				k := must(OpenKeeper(KeeperConfig{Dir: t.TempDir(), Role: relay, ID: "r", Logger: slog.New(slog.NewTextHandler(&log, nil))}))
				id := must(ca.Provide(t.TempDir(), Subject{Role: relay, ID: "r"}, time.Now().Add(-c.ahead), life))
				if err := k.adopt(id, nil, nil, false); err != nil {
					t.Fatal(err)
				}
				if got := k.untilDue(); got != c.want || strings.Contains(log.String(), "clock differs") != (c.ahead != 0) {
					t.Errorf("due in %s, want %s; log: %s", got, c.want, &log)
				}
			})
		})
	}
}
