package state

import (
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// These fields of a group change only by a command that names them.
const (
	FieldNotifications = "notifications"
	// FieldNotificationCursor must be the command's only field. The command's group needs its epoch and created_at.
	FieldNotificationCursor = "notifications.cursor"
)

// Mask stands for the stored URL or secret of a group's webhook.
const Mask = "***"

// IsNotificationField reports whether a field of a group is about its webhook.
func IsNotificationField(name string) bool {
	return name == FieldNotifications || name == FieldNotificationCursor
}

// Masked returns a group as it may leave a server. One without a webhook is returned itself.
func Masked(g *musterv1.Group) *musterv1.Group {
	if g.GetNotifications() == nil {
		return g
	}
	g = proto.CloneOf(g)
	g.Notifications = &musterv1.Notifications{Url: Mask, Secret: Mask}
	return g
}

// setNotifications sets the webhook of a group, or removes it if in is nil. A first webhook gets the events from now
// on, and a replaced one also those that are still undelivered.
func setNotifications(meta *musterv1.Group, in *musterv1.Notifications) error {
	stored := meta.GetNotifications()
	if in == nil {
		meta.Notifications = nil
		return nil
	}
	next := &musterv1.Notifications{Url: in.GetUrl(), Secret: in.GetSecret(), Cursor: stored.GetCursor()}
	if stored == nil {
		if next.GetUrl() == Mask || next.GetSecret() == Mask {
			return &InvalidError{FieldNotifications, "would keep a stored value, but the group has no webhook; give its URL, and a secret or none"}
		}
		next.Cursor = &musterv1.NotificationCursor{Revision: meta.GetRevision()}
	}
	if next.GetUrl() == Mask {
		next.Url = stored.GetUrl()
	}
	if next.GetSecret() == Mask {
		next.Secret = stored.GetSecret()
	}
	meta.Notifications = next
	return nil
}

// moveCursor records the leader's deliveries. It leaves updated_at, on which the preconditions of users rest, and
// ignores a cursor that is behind, or from before the group was restored or created again.
func (s *State) moveCursor(g *Group, in *musterv1.Group) *State {
	stored, cursor := g.meta.GetNotifications(), in.GetNotifications().GetCursor()
	if stored == nil || in.GetEpoch() != g.Epoch() || !proto.Equal(in.GetCreatedAt(), g.meta.GetCreatedAt()) ||
		cursor.GetRevision() < stored.GetCursor().GetRevision() {
		return s
	}
	moved := *g
	moved.meta = proto.CloneOf(g.meta)
	moved.meta.Notifications.Cursor = cursor
	return s.withGroup(&moved)
}
