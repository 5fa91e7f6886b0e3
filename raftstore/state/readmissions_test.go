package state

import (
	"errors"
	"strconv"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestReadmit(t *testing.T) {
	const role = musterv1.JoinRole_JOIN_ROLE_DATA_PLANE
	s, now := New(), time.Unix(1e9, 0)
	apply := func(cmd *musterv1.Command) error {
		var res Result
		cmd.Time = timestamppb.New(now)
		s, res = s.Apply(cmd)
		return res.Err
	}
	readmit := func(group, id string, ttl time.Duration) error {
		return apply(&musterv1.Command{Command: &musterv1.Command_Readmit{Readmit: &musterv1.Readmission{
			Role: role, Group: group, Id: id, Until: timestamppb.New(now.Add(ttl)),
		}}})
	}
	if err := apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g"}}}); err != nil {
		t.Fatal(err)
	}
	for i := range maxReadmissions {
		if err := readmit("g", strconv.Itoa(i), time.Hour); err != nil {
			t.Fatal(err)
		}
	}
	for _, group := range []string{"g", "", "unknown"} {
		if err := readmit(group, "x", time.Hour); !errors.Is(err, ErrInvalid) {
			t.Errorf("group %q: %v", group, err)
		}
	}
	if err := readmit("g", "0", 0); err != nil || s.Readmitted(role, "g", "0", now) {
		t.Errorf("it did not end; error %v", err)
	}
	got, err := restore(records(t, s))
	if err != nil {
		t.Fatal(err)
	}
	if !got.Readmitted(role, "g", "1", now) || got.Readmitted(role, "h", "1", now) {
		t.Errorf("after a snapshot: %d readmissions", len(got.joining.readmissions()))
	}
	now = now.Add(time.Hour)
	if err := readmit("g", "x", time.Hour); err != nil || len(s.joining.readmissions()) != 1 {
		t.Errorf("%d readmissions remain; error %v", len(s.joining.readmissions()), err)
	}
	if err := apply(&musterv1.Command{Command: &musterv1.Command_DeleteGroup{DeleteGroup: &musterv1.DeleteGroupCommand{Id: "g"}}}); err != nil || s.Readmitted(role, "g", "x", now) {
		t.Errorf("it outlived its group; error %v", err)
	}
}
