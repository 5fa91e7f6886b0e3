package state

import (
	"crypto/sha256"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// orderedLog applies commands as a leader logs them. Its steps take the minute on their server's clock.
type orderedLog struct {
	t *testing.T
	s *State
}

func minute(n int) time.Time { return time.Date(2026, 1, 1, 0, n, 0, 0, time.UTC) }

func (l *orderedLog) add(clock int, cmd *musterv1.Command) {
	l.t.Helper()
	cmd.Time = timestamppb.New(minute(clock))
	var mark *musterv1.Command
	if NeedsOrder(cmd) {
		cmd, mark, _ = l.s.Order(cmd)
	}
	l.s = do(l.t, l.s, cmd)
	if mark != nil {
		l.s = do(l.t, l.s, mark)
	}
}

func (l *orderedLog) joining(clock int, c *musterv1.ChangeJoiningCommand) {
	l.t.Helper()
	l.add(clock, &musterv1.Command{Command: &musterv1.Command_ChangeJoining{ChangeJoining: c}})
}

func (l *orderedLog) createGroup(clock int) {
	l.add(clock, &musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g"}}})
}

func (l *orderedLog) created() time.Time {
	g, _ := l.s.Group("g")
	return g.Meta().GetCreatedAt().AsTime()
}

// token creates a token for one relay and an hour. admitted is what its certificate would state.
func (l *orderedLog) token(clock int, secret string) (hash []byte, admitted time.Time) {
	sum := sha256.Sum256([]byte(secret))
	l.joining(clock, &musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_CreateToken{CreateToken: &musterv1.JoinToken{
		Sha256: sum[:], Role: musterv1.JoinRole_JOIN_ROLE_RELAY, Group: "g", Uses: proto.Uint32(1), ExpiresAt: timestamppb.New(minute(clock + 60)),
	}}})
	t, _ := l.s.JoinToken(sum, minute(clock))
	return sum[:], later(AdmittedAt(t), l.created())
}

func newOrderedLog(t *testing.T, groupClock int) *orderedLog {
	l := &orderedLog{t, New().WithAuthority(&musterv1.ClusterAuthority{Certificate: []byte("ca")})}
	l.createGroup(groupClock)
	return l
}

func TestOrder_RevocationsFollowTheLog(t *testing.T) {
	const relay = musterv1.JoinRole_JOIN_ROLE_RELAY
	revocations := map[string]*musterv1.Revocation{"one": {Role: relay, Group: "g", Id: "r"}, "all": {Group: "g"}, "in every group": {Role: relay, Id: "r"}}
	fates := map[string]func(l *orderedLog, hash []byte){
		"kept": func(*orderedLog, []byte) {},
		"revoked": func(l *orderedLog, hash []byte) {
			l.joining(0, &musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_RevokeToken{RevokeToken: hash}})
			l.token(0, "second")
		},
		"dropped by a restore": func(l *orderedLog, _ []byte) {
			l.s = l.s.WithTrustOf(l.s.withTokens(func(func(*musterv1.JoinToken) bool) {}), l.s.Authority(), minute(0))
		},
		"used up": func(l *orderedLog, hash []byte) {
			l.joining(0, &musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_UseToken{UseToken: hash}})
			l.token(0, "second")
			l.token(0, "third")
		},
	}
	for name, clock := range map[string]struct{ group, token, revocation int }{
		"equal clocks": {}, "fast group": {group: 9}, "fast token": {token: 9}, "fast revocation": {revocation: 9},
	} {
		for whom, r := range revocations {
			for fate, then := range fates {
				t.Run(name+"/"+whom+"/"+fate, func(t *testing.T) {
					l := newOrderedLog(t, clock.group)
					hash, admitted := l.token(clock.token, "first")
					then(l, hash)
					for _, secret := range []string{"again", "once more"} {
						l.add(clock.revocation, &musterv1.Command{Command: &musterv1.Command_RevokeCertificates{RevokeCertificates: r}})
						if l.s.Revoked().Covering(relay, "g", "r", admitted) == nil {
							t.Errorf("%v misses the earlier admission at %s", l.s.Revoked().All(), admitted)
						}
						if _, admitted = l.token(0, secret); l.s.Revoked().Covering(relay, "g", "r", admitted) != nil {
							t.Errorf("%v covers the later admission at %s", l.s.Revoked().All(), admitted)
						}
					}
				})
			}
		}
	}
}

func TestOrder_AGroupIsNewerThanTheAdmissionsToItsPredecessor(t *testing.T) {
	for name, clock := range map[string]struct{ group, token int }{"equal clocks": {}, "fast group": {group: 9}, "fast token": {token: 9}} {
		l := newOrderedLog(t, clock.group)
		_, admitted := l.token(clock.token, "first")
		l.add(0, &musterv1.Command{Command: &musterv1.Command_DeleteGroup{DeleteGroup: &musterv1.DeleteGroupCommand{Id: "g"}}})
		l.createGroup(0)
		if !admitted.Before(l.created()) {
			t.Errorf("%s: created at %s, so an admission at %s fits", name, l.created(), admitted)
		}
	}
}

func TestOrder_AFastTokenDoesNotExpireLaterOnes(t *testing.T) {
	l := newOrderedLog(t, 0)
	fast, _ := l.token(600, "fast")
	l.token(0, "a")
	l.joining(0, &musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_RevokeToken{RevokeToken: fast}})
	l.token(0, "b")
	working := 0
	for token := range l.s.JoinTokens() {
		if JoinTokenWorks(token, minute(0)) {
			working++
		}
	}
	if working != 2 {
		t.Errorf("%d tokens work, want 2", working)
	}
}

func TestOrder_TokensAfterAFutureRevocationLeaveOthersAlone(t *testing.T) {
	for name, ahead := range map[string]int{"two hours": 120, "a year": 365 * 24 * 60} {
		l := newOrderedLog(t, 0)
		l.token(ahead, "fast")
		l.token(0, "before")
		l.add(0, &musterv1.Command{Command: &musterv1.Command_RevokeCertificates{RevokeCertificates: &musterv1.Revocation{Group: "g"}}})
		l.token(1, "a")
		l.token(2, "b")
		for secret, wantRevoked := range map[string]bool{"fast": true, "before": true, "a": false, "b": false} {
			token, works := l.s.JoinToken(sha256.Sum256([]byte(secret)), minute(3))
			revoked := l.s.Revoked().Covering(token.GetRole(), "g", "r", AdmittedAt(token)) != nil
			if !works || revoked != wantRevoked {
				t.Errorf("%s ahead: token %q works: %t, is revoked: %t", name, secret, works, revoked)
			}
		}
	}
}
