//go:build e2e

package e2e

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

const (
	// tenantMessage marks the revisions of the write loop, which the audit skips.
	tenantMessage = "tenant"
	exitConflict  = 4
)

// objectChange is the change of one object in one revision.
type objectChange struct {
	revision uint64
	key      string
	// before and after are the object without its times; empty if it does not exist.
	before, after string
	// by is nil for the set-up, the servers and --undo.
	by *writerCommand
	// inverse is set for a revert or --undo, and rolloutEnd for what the end of a rollout restores.
	inverse, rolloutEnd bool
}

// revisions returns the current revision of each region, or 0 while no server responds.
func (w *writers) revisions() map[string]uint64 {
	current := map[string]uint64{}
	for _, group := range w.regions {
		resp, _ := w.Admin.GetGroup(w.t.Context(), &musterv1.GetGroupRequest{Group: group})
		current[group] = resp.GetGroup().GetRevision()
	}
	return current
}

// audit compares the history of each group with what the commands have reported.
func (w *writers) audit() {
	overlaps := 0
	for _, group := range w.regions {
		history := w.history(group)
		w.checkUpdates(group, history)
		for _, c := range w.commands {
			w.checkRow(c, group, history)
		}
	}
	for _, c := range w.commands {
		failed := slices.ContainsFunc(c.rows, func(row writerRow) bool { return !row.OK })
		if len(c.rows) > 0 && failed != (c.code != 0) {
			w.t.Errorf("%s exits with %d after the rows %+v", c.name, c.code, c.rows)
		}
		if strings.Contains(c.stderr.String(), "is no longer at") {
			w.t.Errorf("%s has failed without naming a changed object:\n%s", c.name, &c.stderr)
		}
		if strings.Contains(c.stderr.String(), "after this command had compared") {
			overlaps++
		}
		w.t.Logf("%s: exit code %d %+v", c.name, c.code, c.rows)
	}
	if overlaps == 0 {
		w.t.Error("no command has met a change of its own objects")
	}
}

// history returns the changes of a group, oldest first.
func (w *writers) history(group string) (changes []objectChange) {
	listed, err := w.Admin.ListRevisions(w.t.Context(), &musterv1.ListRevisionsRequest{Group: group})
	if err != nil {
		w.t.Fatal(err)
	}
	for _, r := range slices.Backward(listed.GetRevisions()) {
		if r.GetMessage() == tenantMessage {
			continue
		}
		diff, err := w.Admin.DiffRevisions(w.t.Context(), &musterv1.DiffRevisionsRequest{Group: group, From: r.GetRevision() - 1, To: r.GetRevision()})
		if err != nil {
			w.t.Fatal(err)
		}
		change := objectChange{revision: r.GetRevision(), rolloutEnd: r.GetRollout().GetRollout().GetEndedRevision() != 0}
		change.inverse = strings.HasPrefix(r.GetMessage(), "revert-") || strings.Contains(r.GetMessage(), "change has failed")
		if i := slices.IndexFunc(w.commands, func(c *writerCommand) bool { return strings.HasSuffix(r.GetMessage(), c.name) }); i >= 0 {
			change.by = w.commands[i]
		}
		for _, c := range diff.GetChanges() {
			change.key, change.before, change.after = resource.KeyFromProto(c.GetKey()).String(), timeless(c.GetBefore()), timeless(c.GetAfter())
			changes = append(changes, change)
		}
	}
	return changes
}

func timeless(r *musterv1.Resource) string {
	if r == nil {
		return ""
	}
	r.ProtoReflect().Range(func(_ protoreflect.FieldDescriptor, kind protoreflect.Value) bool {
		object := kind.Message()
		object.Clear(object.Descriptor().Fields().ByName("create_time"))
		object.Clear(object.Descriptor().Fields().ByName("update_time"))
		return true
	})
	return protojson.Format(r)
}

// checkUpdates finds lost updates: a change that a command has replaced although it had compared the group before that change began.
func (w *writers) checkUpdates(group string, history []objectChange) {
	last := map[string]objectChange{}
	for i, change := range history {
		previous := last[change.key]
		last[change.key] = change
		switch {
		case change.rolloutEnd || (change.by != nil && change.by.urgent):
		case change.inverse:
			inverted := func(earlier objectChange) bool {
				return earlier.key == change.key && earlier.before == change.after && earlier.after == change.before
			}
			if !slices.ContainsFunc(history[:i], inverted) {
				w.t.Errorf("%s r%d undoes more of %s than one change", group, change.revision, change.key)
			}
		case change.by == nil || previous.by == nil || change.by.comparedAt.IsZero() || !previous.by.started.After(change.by.comparedAt):
		case previous.inverse: // it has restored what the dry run may have seen, so nothing is lost
		default:
			w.t.Errorf("%s: %s has undone in r%d what %s did to %s in r%d, after its dry run", group, change.by.name, change.revision, previous.by.name, change.key, previous.revision)
		}
	}
}

// contentAt returns an object as it was at a revision.
func contentAt(history []objectChange, key string, revision uint64) (content string) {
	for _, change := range history {
		if change.key == key && change.revision <= revision {
			content = change.after
		}
	}
	return content
}

// checkRow compares what a command says about a group with its history.
func (w *writers) checkRow(c *writerCommand, group string, history []objectChange) {
	i := slices.IndexFunc(c.rows, func(row writerRow) bool { return row.Group == group })
	if i < 0 {
		return
	}
	row := c.rows[i]
	wrote := slices.ContainsFunc(history, func(change objectChange) bool { return change.by == c })
	held := true
	for key, text := range c.wants {
		wanted := func(content string) bool { return strings.Contains(content, text) && (text != "" || content == "") }
		// An object that was equal may have changed again before the command's own revision.
		held = held && (wanted(contentAt(history, key, c.before[group])) || slices.ContainsFunc(history, func(change objectChange) bool {
			return change.key == key && change.revision > c.before[group] && change.revision <= row.Revision && wanted(change.after)
		}))
	}
	undone := slices.ContainsFunc(history, func(change objectChange) bool { return change.revision == row.Revision && change.inverse })
	var untrue bool
	switch row.Result {
	case "done":
		untrue = !held
	case "unchanged", "absent":
		untrue = wrote || !held
	case "skipped", "refused":
		untrue = wrote && !strings.Contains(row.Detail, "urgent part")
	case "undone":
		untrue = !undone
	}
	if untrue {
		w.t.Errorf("the history contradicts the row %+v of %s:\n%s", row, c.name, &c.stderr)
	}
}
