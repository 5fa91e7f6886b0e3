package notify

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"syscall"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// requestTimeout bounds one attempt. Standard Webhooks recommends 15 to 30 seconds.
const requestTimeout = 20 * time.Second

// secretPrefix begins a secret of Standard Webhooks, whose rest is the key in base64.
const secretPrefix = "whsec_"

// NewSecret returns a random signing secret.
func NewSecret() string {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // it never fails
	return secretPrefix + base64.StdEncoding.EncodeToString(key)
}

// CheckSecret says why a text is no signing secret.
func CheckSecret(secret string) error {
	_, err := keyIn(secret)
	return err
}

func keyIn(secret string) ([]byte, error) {
	encoded, prefixed := strings.CutPrefix(secret, secretPrefix)
	key, err := base64.StdEncoding.DecodeString(encoded)
	if !prefixed || err != nil || len(key) < 24 || len(key) > 64 || strings.ContainsAny(encoded, "\r\n") {
		return nil, errors.New("must be whsec_ and 24 to 64 bytes in base64; leave it out to get a random one")
	}
	return key, nil
}

// signed returns the headers of Standard Webhooks for an attempt.
func signed(key []byte, id string, at time.Time, body []byte) http.Header {
	timestamp := strconv.FormatInt(at.Unix(), 10)
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(id + "." + timestamp + "."))
	mac.Write(body)
	return http.Header{"Webhook-Id": {id}, "Webhook-Timestamp": {timestamp}, "Webhook-Signature": {"v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))}}
}

// statusError is a response other than 2xx.
type statusError struct {
	code       int
	retryAfter time.Duration
}

func (e statusError) Error() string { return fmt.Sprintf("it responded with %d", e.code) }

// blamesEvent reports whether the webhook may accept other events. Mattermost also responds with 400 to a wrong URL.
func (e statusError) blamesEvent() bool {
	return e.code == http.StatusBadRequest || e.code == http.StatusRequestEntityTooLarge || e.code == http.StatusUnprocessableEntity
}

// post makes one attempt. It follows no redirect and reads no body, so that an editor of a group learns nothing but a
// status code.
func (n *Notifier) post(ctx context.Context, hook *musterv1.Notifications, e *event) error {
	if !n.cfg.Hosts.Allows(hook.GetUrl()) {
		return errors.New("its host is not in the leader's rollout_webhook_hosts" + n.cfg.Hosts.Hint(hook.GetUrl()))
	}
	key, err := keyIn(hook.GetSecret())
	if err != nil {
		return fmt.Errorf("its secret %w", err)
	}
	body, err := json.Marshal(e)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, hook.GetUrl(), bytes.NewReader(body))
	if err != nil {
		return errors.New("its URL is invalid")
	}
	req.Header = signed(key, e.ID, time.Now(), body)
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Muster-Group", e.Group)
	if user := req.URL.User; user != nil {
		password, _ := user.Password()
		req.SetBasicAuth(user.Username(), password)
	}
	resp, err := n.transport.RoundTrip(req)
	if err != nil {
		return errors.New(causeOf(err))
	}
	_ = resp.Body.Close()
	if resp.StatusCode/100 == 2 {
		return nil
	}
	return statusError{resp.StatusCode, retryAfter(resp.Header, time.Now())}
}

// retryAfter returns the pause that a response asks for, in seconds or by a date; at most 0 if it asks for none.
func retryAfter(h http.Header, now time.Time) time.Duration {
	until, err := http.ParseTime(h.Get("Retry-After"))
	if err != nil {
		seconds, _ := strconv.ParseUint(h.Get("Retry-After"), 10, 16) // the largest value if it is out of range
		return time.Duration(seconds) * time.Second
	}
	if sent, err := http.ParseTime(h.Get("Date")); err == nil { // the receiver's clock may differ
		now = sent
	}
	return until.Sub(now)
}

// causeOf describes a failed request in fixed words, because errors quote addresses and malformed responses.
func causeOf(err error) string {
	var (
		dns         *net.DNSError
		certificate *tls.CertificateVerificationError
		record      tls.RecordHeaderError
		network     net.Error
		errno       syscall.Errno
	)
	switch {
	case errors.As(err, &dns):
		return "its host name cannot be resolved"
	case errors.As(err, &certificate):
		return "its certificate is expired, for another name, or from a CA that the leader does not trust"
	case errors.As(err, &record):
		return "it does not speak TLS"
	case errors.As(err, &network) && network.Timeout():
		return "it did not respond within " + requestTimeout.String()
	case errors.As(err, &errno):
		return errno.Error()
	}
	return "the connection ended without a valid HTTP response"
}
