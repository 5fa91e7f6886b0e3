package raftstore

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

func TestTrustWarnings_LaterGroupWithTheSameID(t *testing.T) {
	createdAt := func(seconds int64) *state.State {
		st, res := state.New().Apply(&musterv1.Command{
			Time: &timestamppb.Timestamp{Seconds: seconds}, Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g"}},
		})
		if res.Err != nil {
			t.Fatal(res.Err)
		}
		return st
	}
	backup := createdAt(1)
	for created, want := range map[int64]bool{1: false, 2: true} {
		current := createdAt(created)
		warnings := trustWarnings(backup, current, backup.WithTrustOf(current, nil, time.Unix(3, 0)), time.Unix(3, 0))
		if strings.Contains(strings.Join(warnings, " "), "group g was given to another group") != want {
			t.Errorf("the current group was created at %d: %q", created, warnings)
		}
	}
}
