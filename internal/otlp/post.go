package otlp

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const (
	// maxResponse bounds what is read of a response. Elasticsearch reports on each entry.
	maxResponse = 8 << 20
	// maxRetryAfter bounds how long a store can keep a sender from trying again.
	maxRetryAfter = 5 * time.Minute
)

// Error is a response with a status of 300 or above.
type Error struct {
	Status int
	// RetryAfter is how long the store asked to be left alone, 0 if it did not.
	RetryAfter time.Duration
	// Body is the response body. It may quote the request, so it must not be logged.
	Body []byte

	host, reason string
}

func (e *Error) Error() string {
	return strings.TrimSuffix(fmt.Sprintf("%s responded with %d: %s", e.host, e.Status, e.reason), ": ")
}

// Final reports whether the store objects to the data, so that a retry would fail too and might store
// a part twice. A wrong address or credential is not final: it can be fixed while the data waits.
func (e *Error) Final() bool {
	switch e.Status {
	case http.StatusBadRequest, http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType, http.StatusUnprocessableEntity:
		return true
	}
	return false
}

// Divisible reports whether one item can be the cause, so that the store may accept the others without it. After an error that is
// not final, that is worth trying only when the retries are used up: a firewall responds to one item with 403, and a parser with
// 500, but so does a store that accepts nothing at the moment.
func (e *Error) Divisible() bool {
	switch e.Status {
	case http.StatusBadRequest, http.StatusForbidden, http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity, http.StatusInternalServerError:
		return true
	}
	return false
}

// Target is a store's URL, and how to reach it.
type Target struct {
	Transport http.RoundTripper
	// URL may contain a username and password.
	URL    string
	Header http.Header
	// Timeout bounds each Post.
	Timeout time.Duration
}

// Post sends a body and returns that of the response. If the store responds with a status of 300 or
// above, the error is an *Error.
func (t Target) Post(ctx context.Context, contentType string, body []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, t.URL, bytes.NewReader(body))
	if err != nil {
		return nil, errors.New("the URL is not valid") // err quotes it
	}
	// With this key, which is not sent, net/http retries if the store closes an idle connection as it is reused.
	req.Header = http.Header{"Content-Type": {contentType}, "User-Agent": {"muster"}, "Idempotency-Key": nil}
	for name, values := range t.Header {
		req.Header[name] = values
	}
	if password, _ := req.URL.User.Password(); req.URL.User != nil && req.Header["Authorization"] == nil {
		req.SetBasicAuth(req.URL.User.Username(), password)
	}
	// Redirects are not followed: they would take the data and credentials elsewhere, or lose the body.
	resp, err := t.Transport.RoundTrip(req)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", req.URL.Host, err)
	}
	defer resp.Body.Close()
	response, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse))
	if resp.StatusCode >= http.StatusMultipleChoices {
		return nil, &Error{
			Status: resp.StatusCode, RetryAfter: retryAfter(resp.Header), Body: response,
			host: req.URL.Host, reason: reason(response, credentials(req), body),
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", req.URL.Host, err)
	}
	return response, nil
}

// Reason returns a store's message about a body in a form that can be logged.
func (t Target) Reason(message, body []byte) string {
	u, err := url.Parse(t.URL)
	if err != nil {
		return ""
	}
	return reason(message, credentials(&http.Request{URL: u, Header: t.Header}), body)
}

// retryAfter reads seconds or a date (RFC 9110, section 10.2.3).
func retryAfter(h http.Header) time.Duration {
	value := h.Get("Retry-After")
	seconds, _ := strconv.ParseUint(value, 10, 31) // 0 if malformed, the maximum if too large
	wait := time.Duration(seconds) * time.Second
	if until, err := http.ParseTime(value); err == nil {
		now, err := http.ParseTime(h.Get("Date")) // the store's clock may differ
		if err != nil {
			now = time.Now()
		}
		wait = until.Sub(now)
	}
	return min(max(wait, 0), maxRetryAfter)
}

// credentials returns the parts of a request that may be secret, encoded and decoded.
func credentials(req *http.Request) string {
	inURL, _ := req.URL.User.Password()
	_, inHeader, _ := req.BasicAuth()
	query, _ := url.QueryUnescape(req.URL.RawQuery)
	parts := []string{inURL, inHeader, req.URL.RequestURI(), req.URL.Path, query}
	for name, values := range req.Header {
		if name != "Content-Type" {
			parts = append(parts, values...)
		}
	}
	return strings.Join(parts, " ")
}

var (
	word        = regexp.MustCompile(`[\pL\pN]{3,}`)
	unprintable = regexp.MustCompile(`[\pC\s\x{FFFD}]+`)
)

// reason returns the beginning of a message as one line. Words of the credentials, and all but short
// words of the body, are masked, because stores quote what they reject.
func reason(message []byte, credentials string, body []byte) string {
	text := strings.TrimSpace(unprintable.ReplaceAllString(string(message[:min(len(message), 240)]), " "))
	if strings.HasPrefix(text, "<") { // a proxy's error page
		return ""
	}
	return word.ReplaceAllStringFunc(text, func(w string) string {
		if strings.Contains(credentials, w) || (len(w) >= 6 && bytes.Contains(body, []byte(w))) {
			return "***"
		}
		return w
	})
}
