package fanout

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestSelector_MatchesExactly(t *testing.T) {
	prod := map[string]string{"env": "prod"}
	groups := []*musterv1.Group{
		{Id: "us", Name: "eu", Labels: prod}, {Id: "eu", Name: "Europe", Labels: map[string]string{"env": "prod", "gdpr": ""}}, {Id: "ap", Labels: prod},
		{Id: "pre", Labels: map[string]string{"env": "prod2"}}, {Id: "new", Labels: prod, Template: "platform"},
	}
	for _, c := range []struct{ terms, owner, order, want string }{
		{"env=prod", "", "", "ap eu us"},
		{"env=prod", "shop", "us pre eu", "us eu ap"},
		{"env=prod", "platform", "", "ap eu new us"},
		{"env=prod,gdpr=", "", "", "eu"},
		{"env=pro", "", "", ""},
		{"us,new,Europe,eu", "", "eu us", "us new eu"},
		{"us,e", "", "", `group "e" does not exist`},
		{"us,", "", "", "neither an id nor"},
		{"us,env=prod", "", "", "not both"},
		{"env=prod,env=dev", "", "", "two values for env"},
	} {
		s, err := ParseSelector(strings.Split(c.terms, ","))
		var ids []string
		if err == nil {
			var selected []*musterv1.Group
			selected, err = s.Select(groups, c.owner, strings.Fields(c.order))
			for _, g := range selected {
				ids = append(ids, g.GetId())
			}
		}
		if got := strings.Join(ids, " "); (err == nil && got != c.want) || (err != nil && (c.want == "" || !strings.Contains(err.Error(), c.want))) {
			t.Errorf("%s for owner %q: got %q, %v; want %q", c.terms, c.owner, got, err, c.want)
		}
	}
}

func TestWaves_OfflineGroupsGoLastAndAlone(t *testing.T) {
	for want, sizes := range map[string][]int{
		"[[a] [b] [c] [d] [e] [X] [Y]]": nil,
		"[[a] [b c] [d e] [X] [Y]]":     {1, 2},
		"[[a] [b c d e] [X] [Y]]":       {1, 9, 9},
	} {
		if got := fmt.Sprint(Waves(strings.Fields("X a b Y c d e"), sizes, func(id string) bool { return id < "a" })); got != want {
			t.Errorf("sizes %v: got %s, want %s", sizes, got, want)
		}
	}
}

func TestValues_TheEnvironmentHidesNoMissingValue(t *testing.T) {
	v, err := ParseValues([]byte("us: &us {NODE: a, PORT: 080}\neu: {<<: *us, NODE: ''}\nap: {}\n"))
	if err != nil || fmt.Sprint(v.Order) != "[us eu ap]" {
		t.Fatal(v.Order, err)
	}
	for query, want := range map[string]string{"us PORT": "080 true", "eu PORT": "080 true", "eu NODE": " true", "ap NODE": " false", "ap TOKEN": "env true"} {
		group, name, _ := strings.Cut(query, " ")
		lookup, listed := v.Of(group, func(string) (string, bool) { return "env", true })
		if value, found := lookup(name); !listed || fmt.Sprint(value.Text, " ", found) != want {
			t.Errorf("%s: got %q, %v; want %s", query, value.Text, found, want)
		}
	}
	if _, listed := v.Of("sa", nil); listed {
		t.Error("a group that the file lacks has values")
	}
}

func TestParseValues_RefusesWhatItWouldDrop(t *testing.T) {
	for _, text := range []string{"", "[us]", "us: secret", "us: {A: [!vault secret]}", "us: {A: !!int secret}", "us: {A: &a [secret, *a]}", "us: {A: }", "us: {}\nus: {}", "us: {A: 1, A: 2}", "us: {}\n---\neu: {}"} {
		if _, err := ParseValues([]byte(text)); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestPatience_NoPlanDelaysForEver(t *testing.T) {
	running := func(steps ...*musterv1.RolloutStep) *musterv1.GetRolloutResponse {
		return &musterv1.GetRolloutResponse{Rollout: &musterv1.Rollout{State: musterv1.RolloutState_ROLLOUT_STATE_RUNNING, Plan: &musterv1.RolloutPlan{Steps: steps}}}
	}
	minute := &musterv1.RolloutStep{Hold: durationpb.New(time.Minute)}
	paused, held, approved := running(minute), running(minute), running(&musterv1.RolloutStep{Approve: true})
	paused.Rollout.State, held.Rollout.Held, approved.Rollout.Approved = musterv1.RolloutState_ROLLOUT_STATE_PAUSED, "requests stay away", true
	idle, worse := running(minute, minute), running(minute)
	idle.Rollout.Plan.PassIdle, worse.Progress = true, &musterv1.RolloutProgress{WaitsForApproval: true, LooksWorse: true}
	for _, c := range []struct {
		status *musterv1.GetRolloutResponse
		after  time.Duration
		want   string
	}{
		{running(minute, minute), 130 * time.Second, ""},
		{running(minute, minute), 131 * time.Second, "is overdue"},
		{running(minute, minute, minute), 0, "is still running"},
		{running(&musterv1.RolloutStep{Approve: true}), 0, "needs an approval"},
		{held, 0, "needs an approval"},
		{worse, 0, "waits, and its cohort looks worse"},
		{idle, 170 * time.Second, ""},
		{idle, 171 * time.Second, "is overdue"},
		{approved, 0, ""},
		{paused, 0, "is paused"},
	} {
		p, start := Patience{Holds: 2 * time.Minute, Grace: 10 * time.Second}, time.Unix(1, 0)
		p.Exhausted(c.status, start)
		if got := p.Exhausted(c.status, start.Add(c.after)); got != c.want {
			t.Errorf("%v after %s: got %q, want %q", c.status, c.after, got, c.want)
		}
	}
}
