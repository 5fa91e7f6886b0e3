package admin

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const hookURL = "https://chat.example.com/hidden"

func (h *harness) setHook(key, requestID string, n *musterv1.Notifications) (*musterv1.Notifications, error) {
	resp, err := h.admin.UpdateGroup(h.as(key), &musterv1.UpdateGroupRequest{
		Group: &musterv1.Group{Id: "g", Notifications: n}, UpdateMask: []string{"notifications"}, RequestId: requestID,
	})
	return resp.GetGroup().GetNotifications(), err
}

func (h *harness) storedHook() *musterv1.Notifications {
	g, _ := h.store.State().Group("g")
	return g.Meta().GetNotifications()
}

func hookHarness(t *testing.T) *harness {
	t.Helper()
	h := newHarness(t)
	h.svc.cfg.RolloutWebhookHosts = []string{"chat.example.com"}
	h.group("g")
	return h
}

func TestNotifications_RefusalsHelpAndQuoteNothing(t *testing.T) {
	h := hookHarness(t)
	for _, c := range []struct{ url, secret, want string }{
		{"https://hidden.example.com/", "", "rollout_webhook_hosts"},
		{"https://chat.example.com@hidden.example.com/", "", "rollout_webhook_hosts"},
		{"http://chat.example.com/hidden", "", "list it as http://"},
		{"chat.example.com/hidden", "", "must be an https://"},
		{"https://chat.example.com/hidden\n", "", "must be an https://"},
		{"", "whsec_hidden", "must be an https://"},
		{hookURL + strings.Repeat("x", maxWebhookURL), "", "longer than"},
		{hookURL, "whsec_hidden==", "24 to 64 bytes"},
		{"***", "", "has no webhook"},
	} {
		_, err := h.setHook(editorKey, "", &musterv1.Notifications{Url: c.url, Secret: c.secret})
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "hidden") {
			t.Errorf("%.50q, %q: %v, want %q", c.url, c.secret, err, c.want)
		}
	}
	hook := &musterv1.Notifications{Url: hookURL}
	_, err := h.setHook(viewerKey, "", hook)
	wantCode(t, err, codes.PermissionDenied, "ROLE_NEEDED")
}

func TestNotifications_OnlyAGeneratedSecretIsShownAndOnlyOnce(t *testing.T) {
	h := hookHarness(t)
	masked := &musterv1.Notifications{Url: "***", Secret: "***"}
	hook := &musterv1.Notifications{Url: hookURL, Cursor: &musterv1.NotificationCursor{Revision: 99}}
	first, err := h.setHook(editorKey, "once", hook)
	stored := h.storedHook()
	if err != nil || first.GetUrl() != "***" || first.GetSecret() != stored.GetSecret() || stored.GetUrl() != hookURL || stored.GetCursor().GetRevision() != 0 {
		t.Fatalf("responded %v, %v, and stored %v", first, err, stored)
	}
	if again, err := h.setHook(editorKey, "once", hook); err != nil || !proto.Equal(again, masked) {
		t.Errorf("the repeated request: %v, %v", again, err)
	}
	if again, err := h.setHook(editorKey, "", masked); err != nil || !proto.Equal(again, masked) {
		t.Errorf("written back: %v, %v", again, err)
	}
	if _, err := h.admin.UpdateGroup(h.as(editorKey), &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: "g"}}); err != nil {
		t.Fatal(err)
	}
	if !proto.Equal(h.storedHook(), stored) {
		t.Errorf("the webhook became %v", h.storedHook())
	}
}
