package apisixapi

import (
	"errors"
	"fmt"
	"math"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/httpapi"
)

// maxListed bounds the problems in one error message.
const maxListed = 10

// failure is an error with its HTTP status.
type failure struct {
	status  int
	message string
	errors  []object // for configs/validate
	noKey   bool     // an object does not exist
}

func (f *failure) Error() string { return f.message }

func fail(status int, format string, args ...any) error {
	return &failure{status: status, message: fmt.Sprintf(format, args...)}
}

func invalid(format string, args ...any) error { return fail(http.StatusBadRequest, format, args...) }

// failed returns the response for a failure or a gRPC status.
func (c *call) failed(err error) reply {
	f, isOwn := errors.AsType[*failure](err)
	if !isOwn {
		f = &failure{status: httpapi.Status(err), message: status.Convert(err).Message()}
	}
	if found := violations(err); len(found) > 0 {
		f.message = c.summary(found)
	}
	switch detail[*errdetails.ErrorInfo](err).GetReason() {
	case "GROUP_NOT_FOUND":
		if !c.api7 && c.group == "default" && strings.HasPrefix(c.r.URL.Path, adminPath) {
			f.message += "; select a group with the base URL /groups/GROUP, or run `muster group create default`"
		} else if c.tool == a7 { // after a 404, `a7 config dump` would write an empty file
			f.status = http.StatusForbidden
		}
	case "ROLLOUT":
		f.message += " (of `muster apply`); see `muster rollout status`"
	case "GROUP_NOT_EMPTY", "DATA_PLANES_CONNECTED":
		f.message += "; add force=true to delete it anyway"
	}
	if delay := retryDelay(err); delay > 0 {
		c.w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(delay.Seconds()))))
	}
	if f.status == http.StatusUnauthorized {
		c.w.Header().Set("WWW-Authenticate", "Bearer")
	}
	body := object{"error_msg": f.message}
	if f.errors != nil {
		body["errors"] = f.errors
	}
	// APISIX has message instead of error_msg in a 404, and SDKs recognize a missing object by that field.
	if f.noKey {
		body["message"] = "Key not found"
	} else if f.status == http.StatusNotFound {
		body["message"] = f.message
	}
	return reply{f.status, body}
}

// detail returns the first detail of a type in a gRPC status, or the zero value.
func detail[T any](err error) (found T) {
	for _, d := range status.Convert(err).Details() {
		if d, is := d.(T); is {
			return d
		}
	}
	return found
}

func retryDelay(err error) time.Duration {
	return detail[*errdetails.RetryInfo](err).GetRetryDelay().AsDuration()
}

// problem is an error or a warning about a field.
type problem struct {
	change        int // the index of the change that it is about, or -1
	field         string
	message, hint string
}

// changePrefix is how the server's field paths begin if they are about a change.
var changePrefix = regexp.MustCompile(`^changes\[(\d+)\](?:\.delete|\.put(?:\.[a-z_]+)?)?\.?`)

func problemAt(field, message, hint string) problem {
	p := problem{-1, field, message, hint}
	if m := changePrefix.FindStringSubmatch(field); m != nil {
		p.change, _ = strconv.Atoi(m[1]) // digits
		p.field = field[len(m[0]):]
	}
	return p
}

func violations(err error) []problem {
	var found []problem
	for _, v := range detail[*errdetails.BadRequest](err).GetFieldViolations() {
		found = append(found, problemAt(v.GetField(), v.GetDescription(), v.GetLocalizedMessage().GetMessage()))
	}
	return found
}

// problemsOf converts the decoder's problems with the object of a change.
func problemsOf(change int, problems resource.Problems) []problem {
	var found []problem
	for _, p := range problems {
		found = append(found, problem{change, p.Path, p.Message, p.Hint})
	}
	return found
}

// pathSegment matches a name, an index or a quoted name in a path such as `labels["a.b"]`.
var pathSegment = regexp.MustCompile(`\["(?:[^"\\]|\\.)*"\]|[^.\[\]]+`)

// describe words a problem as API7 does, with a JSON pointer.
func (c *call) describe(p problem) string {
	text := p.message
	if p.hint != "" {
		text += " (" + p.hint + ")"
	}
	switch {
	case p.field == "":
		return text
	case p.change < 0: // about another object
		return p.field + ": " + text
	}
	segments := pathSegment.FindAllString(p.field, -1)
	for i, s := range segments {
		if name, err := strconv.Unquote(strings.Trim(s, "[]")); err == nil {
			segments[i] = pointerEscape(name)
		} else if i == 0 && s == "uris" && c.api7 {
			segments[i] = "paths"
		}
	}
	return fmt.Sprintf("Error at %q: %s", "/"+strings.Join(segments, "/"), text)
}

func pointerEscape(name string) string {
	return strings.NewReplacer("~", "~0", "/", "~1").Replace(name)
}

func (c *call) summary(problems []problem) string {
	var texts []string
	for _, p := range problems[:min(len(problems), maxListed)] {
		texts = append(texts, c.describe(p))
	}
	if more := len(problems) - maxListed; more > 0 {
		texts = append(texts, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(texts, "; ")
}
