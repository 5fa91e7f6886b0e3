package state

import (
	"bytes"
	"errors"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func changeOf(g *musterv1.Group, field string) *musterv1.Command {
	return &musterv1.Command{Time: &timestamppb.Timestamp{Seconds: 99}, Command: &musterv1.Command_ChangeGroup{
		ChangeGroup: &musterv1.ChangeGroupCommand{Group: g, Fields: []string{field}},
	}}
}

func setHook(url, secret string) *musterv1.Command {
	return changeOf(&musterv1.Group{Id: "g", Notifications: &musterv1.Notifications{Url: url, Secret: secret}}, FieldNotifications)
}

func metaOf(s *State) *musterv1.Group {
	g, _ := s.Group("g")
	return g.Meta()
}

func TestNotifications_AMaskKeepsTheStoredValue(t *testing.T) {
	s := do(t, New(), &musterv1.Group{Id: "g"})
	_, res := s.Apply(setHook(Mask, Mask))
	if _, invalid := errors.AsType[*InvalidError](res.Err); !invalid {
		t.Errorf("a mask without a stored value: %v", res.Err)
	}
	for _, step := range [][4]string{{"a", "1", "a", "1"}, {Mask, Mask, "a", "1"}, {Mask, "2", "a", "2"}, {"b", Mask, "b", "2"}} {
		s, res = s.Apply(setHook(step[0], step[1]))
		if n := metaOf(s).GetNotifications(); res.Err != nil || n.GetUrl() != step[2] || n.GetSecret() != step[3] {
			t.Errorf("%q: stored %v, %v", step, n, res.Err)
		}
	}
}

func TestNotifications_LeaveNothingBehind(t *testing.T) {
	const url = "https://chat.example.com/hidden"
	cmd := setHook(url, "secret")
	cmd.RequestId = "remembered"
	s, _ := do(t, New(), &musterv1.Group{Id: "g", Level: 4}).Apply(cmd)
	s, _ = s.Apply(changeOf(&musterv1.Group{Id: "g"}, FieldNotifications))
	res, known := s.Replay(cmd)
	if encoded, _ := proto.Marshal(res.Group); !known || bytes.Contains(encoded, []byte(url)) {
		t.Errorf("the remembered response is %v", res.Group)
	}
}

func TestNotifications_TheCursorOnlyAdvancesInItsOwnGroup(t *testing.T) {
	s, _ := do(t, New(), &musterv1.Group{Id: "g"}).Apply(setHook("a", "1"))
	before := metaOf(s)
	for _, c := range []struct {
		name           string
		change         func(*musterv1.Group)
		revision, want uint64
	}{
		{"forward", func(*musterv1.Group) {}, 5, 5},
		{"back", func(*musterv1.Group) {}, 4, 5},
		{"before a restore", func(g *musterv1.Group) { g.Epoch++ }, 9, 5},
		{"of a deleted group", func(g *musterv1.Group) { g.CreatedAt = &timestamppb.Timestamp{Seconds: 1} }, 9, 5},
	} {
		g := proto.CloneOf(before)
		g.Notifications = &musterv1.Notifications{Cursor: &musterv1.NotificationCursor{Revision: c.revision}}
		c.change(g)
		cmd := changeOf(g, FieldNotificationCursor)
		cmd.Time.Seconds++
		s, _ = s.Apply(cmd)
		want := proto.CloneOf(before)
		want.Notifications.Cursor.Revision = c.want
		if !proto.Equal(metaOf(s), want) {
			t.Errorf("%s: %v", c.name, metaOf(s))
		}
	}
}
