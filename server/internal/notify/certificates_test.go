package notify

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func (w *world) claim(names ...*musterv1.AcmeName) { w.locked(func() { w.names = names }) }

func failingName(name string, failures uint32, retry time.Duration) *musterv1.AcmeName {
	return &musterv1.AcmeName{
		Issuer: "le", Name: name, State: musterv1.AcmeState_ACME_STATE_FAILING, Reason: "CAA forbids it <!channel>", Failures: failures,
		NextAttemptAt: timestamppb.New(time.Now().Add(retry)),
	}
}

func nameIn(state musterv1.AcmeState) *musterv1.AcmeName {
	return &musterv1.AcmeName{Issuer: "le", Name: "a.example", State: state}
}

func TestNotifier_WhichNamesAreReported(t *testing.T) {
	for name, c := range map[string]struct {
		name func() *musterv1.AcmeName
		want string
	}{
		"pending":          {func() *musterv1.AcmeName { return nameIn(musterv1.AcmeState_ACME_STATE_PENDING) }, ""},
		"one attempt":      {func() *musterv1.AcmeName { return failingName("a.example", 1, 15*time.Second) }, ""},
		"two attempts":     {func() *musterv1.AcmeName { return failingName("a.example", 2, 2*time.Minute) }, "failing"},
		"a removed issuer": {func() *musterv1.AcmeName { return nameIn(musterv1.AcmeState_ACME_STATE_FAILING) }, "failing"},
		"expired":          {func() *musterv1.AcmeName { return nameIn(musterv1.AcmeState_ACME_STATE_EXPIRED) }, "failing"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.claim(c.name())
				w.expect(30*time.Second, c.want)
			})
		})
	}
}

func TestNotifier_AFailedAttemptThatIsNotRepeatedIsReported(t *testing.T) {
	inWorld(t, func(w *world) {
		w.claim(failingName("a.example", 1, time.Hour))
		w.expect(retryTime+10*time.Second, "failing")
	})
}

func TestNotifier_AFailingNameIsOneEventUntilItIsIssued(t *testing.T) {
	inWorld(t, func(w *world) {
		w.claim(failingName("a.example", 2, 2*time.Minute))
		first := w.expect(10*time.Second, "failing")[0]
		if f := first.Certificates[0]; f.Name != "a.example" || f.Reason != "CAA forbids it <!channel>" || !strings.Contains(first.Text, "`CAA forbids it ‹!channel›`") {
			t.Errorf("got %+v", first)
		}
		w.newLeader()
		w.claim(nameIn(musterv1.AcmeState_ACME_STATE_PENDING))
		w.expect(10*time.Second, "")
		w.claim(nameIn(musterv1.AcmeState_ACME_STATE_EXPIRED))
		w.expect(10*time.Minute, "")

		w.claim(nameIn(musterv1.AcmeState_ACME_STATE_ISSUED))
		w.expect(10*time.Second, "")
		w.claim(failingName("a.example", 2, 2*time.Minute))
		w.newLeader()
		if second := w.expect(10*time.Second, "failing")[0]; second.ID == first.ID {
			t.Error("a second failure has the id of the first")
		}
	})
}

func TestNotifier_ANameThatIsIssuedBeforeItsEventLeavesIsForgotten(t *testing.T) {
	inWorld(t, func(w *world) {
		w.respond("g", 503)
		w.claim(failingName("a.example", 2, 2*time.Minute))
		w.expect(10*time.Second, "")
		w.claim(nameIn(musterv1.AcmeState_ACME_STATE_ISSUED))
		w.expect(10*time.Second, "")
		w.respond("g", 0)
		w.expect(time.Minute, "failing")
		w.claim(failingName("a.example", 2, 2*time.Minute))
		w.newLeader()
		w.expect(10*time.Second, "failing")
	})
}

func TestNotifier_ManyFailingNamesAreFewEvents(t *testing.T) {
	inWorld(t, func(w *world) {
		var names []*musterv1.AcmeName
		for i := range maxFailing + 100 {
			names = append(names, failingName(fmt.Sprintf("n%d.example", i), 2, time.Hour))
			if i%100 == 99 {
				w.claim(names...)
				time.Sleep(time.Second)
			}
		}
		events := w.expect(failureInterval, "failing failing")
		if got := events[0].FailingNames + events[1].FailingNames; got != maxFailing || len(events[1].Certificates) != maxListed {
			t.Errorf("the events count %d names, and the second describes %d", got, len(events[1].Certificates))
		}
		w.newLeader()
		w.expect(10*time.Second, "")
	})
}
