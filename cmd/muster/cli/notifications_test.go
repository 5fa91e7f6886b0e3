package cli

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
)

func TestNotifications_AreSignedAndTheURLStaysSecret(t *testing.T) {
	t.Parallel()
	const key = "0123456789abcdef01234567"
	secret := "whsec_" + base64.StdEncoding.EncodeToString([]byte(key))
	var failing atomic.Bool
	var events atomic.Value
	events.Store("")
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mac := hmac.New(sha256.New, []byte(key))
		mac.Write([]byte(r.Header.Get("webhook-id") + "." + r.Header.Get("webhook-timestamp") + "." + string(body)))
		var e struct{ Event string }
		if json.Unmarshal(body, &e) != nil || failing.Load() || r.URL.Path != "/hidden" ||
			r.Header.Get("webhook-signature") != "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)) {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		events.Store(events.Load().(string) + e.Event + " ")
	}))
	t.Cleanup(hook.Close)
	s := startStaged(t, 1, "--rollout-webhook-hosts", hook.URL)
	s.write("url", hook.URL+"/hidden\n")
	s.write("secret", secret+"\n")
	s.write("empty", "\n")

	said := s.fails(cmdline.ExitInvalid, "group", "update", "default", "--notify-url-file", "empty")
	said += s.fails(cmdline.ExitInvalid, "group", "update", "default", "--notify-url-file", hook.URL+"/hidden")
	said += s.fails(cmdline.ExitInvalid, "group", "update", "default", "--notify-secret-file", "secret")
	said += s.muster("group", "create", "other", "--notify-url", hook.URL+"/hidden", "--notify-secret-file", "secret", "-o", "json")
	s.prints(1, "Signing secret, shown only now: whsec_", "group", "update", "default", "--notify-url-file", "url")
	said += s.muster("group", "update", "default", "--notify-secret-file", "secret")
	s.prints(1, "notifies", "group", "get", "default")

	s.muster("apply", "b.yaml", "--rollout", "site=2:approve")
	s.eventually("the step's wait is told", func() bool { return events.Load() == "rollout.started rollout.waiting " })
	failing.Store(true)
	s.muster("rollout", "abort")
	s.eventually("the failure is listed", func() bool {
		return strings.Contains(s.muster("dp", "status"), "notifications webhook is failing for group default")
	})
	s.muster("backup", "save", "--plaintext", "backup")
	for _, args := range [][]string{
		{"group", "get", "default"}, {"group", "list"}, {"group", "update", "default", "--description", "x"},
		{"dp", "status"}, {"audit"}, {"history"}, {"backup", "inspect", "backup"},
	} {
		said += s.muster(args...) + s.muster(append(args, "-o", "json")...)
	}
	for _, m := range s.members {
		said += m.said.String()
	}
	for _, hidden := range []string{"hidden", strings.TrimPrefix(hook.URL, "http://") + "/", secret} {
		if strings.Contains(said, hidden) {
			t.Errorf("%q is in:\n%s", hidden, said)
		}
	}
	failing.Store(false)
	s.eventually("the abort is told", func() bool { return events.Load() == "rollout.started rollout.waiting rollout.aborted " })

	s.muster("group", "update", "default", "--notify-url", "")
	s.prints(0, "notifies", "group", "get", "default")
}
