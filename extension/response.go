package extension

import (
	"encoding/json"
	"errors"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// MaxResponse is the length of the longest response body that steps can rewrite or copy, in bytes.
const MaxResponse = 8 << 20

// maxPart is the length of the longest part that FilterParts makes, and of the longest body that it keeps in one part.
const maxPart = 64 << 10

// bodyUnit is how much of a body is held before the rewrites get it.
type bodyUnit int

const (
	anyPart bodyUnit = iota
	wholeEvent
	wholeBody
)

// Response is the answer of a step, or the response that Request.OnResponse shows. There steps may
// change Status and Header.
type Response struct {
	Status int
	Header http.Header
	// Body is that of a step's answer only.
	Body []byte
	// Reserve, if the data plane sets it, is asked for memory before more of the body is held. If it
	// returns false, the body counts as too long.
	Reserve func(bytes int) bool

	rewrites []func(part []byte, last bool) ([]byte, error)
	copies   []func([]byte)
	held     []byte
	reserved int
	passes   int
	unit     bodyUnit // the largest that a rewrite needs
	ended    bool     // a rewrite has declared its end
	begun    bool     // the rewrites have seen a part of it, or get the end of an empty one too
}

// Text returns an answer in plain text.
func Text(status int, body string) *Response {
	return &Response{Status: status, Header: http.Header{}, Body: []byte(body)}
}

// JSON returns an answer as API7 words its refusals: an object with one text.
func JSON(status int, field, text string) *Response {
	body, _ := json.Marshal(map[string]string{field: text}) // strings always encode
	return Text(status, string(body))
}

// Unreadable returns the answer to an error of Request.Body.
func Unreadable(err error) *Response {
	if errors.Is(err, ErrTooLarge) {
		return Text(http.StatusRequestEntityTooLarge, "Payload Too Large")
	}
	return Text(http.StatusBadRequest, "")
}

// RewriteBody holds the body back until it is whole, and sends what f makes of it. f must not change its
// argument. A body of more than MaxResponse bytes breaks the response off: f may be there to hide something.
func (r *Response) RewriteBody(f func([]byte) []byte) { r.FilterBody(true, unlessEmpty(f)) }

// RewriteEvents is RewriteBody for a stream of server-sent events: f gets each event, with its empty
// line, once that has arrived. MaxResponse then limits an event, and CopyBody copies nothing.
func (r *Response) RewriteEvents(f func([]byte) []byte) { r.FilterBody(false, unlessEmpty(f)) }

// FilterBody is RewriteBody if whole is set, and otherwise RewriteEvents. f also learns which part is the last; after
// events that is usually an empty one. An error breaks the response off.
func (r *Response) FilterBody(whole bool, f func(part []byte, last bool) ([]byte, error)) {
	if whole {
		r.addRewrite(wholeBody, f)
	} else {
		r.addRewrite(wholeEvent, f)
	}
}

// FilterParts calls f as nginx calls a body filter: with the parts of the body as they arrive, and then with an empty last one.
// Each server-sent event is one part, and so is a body with a Content-Length of up to 64 KiB. Other bodies are not held, and may have
// any length. For an empty body f gets only the last part. An error breaks the response off.
func (r *Response) FilterParts(f func(part []byte, last bool) ([]byte, error)) {
	unit, longest := anyPart, maxPart
	length, err := strconv.Atoi(r.Header.Get("Content-Length"))
	if r.HasEvents() {
		unit, longest = wholeEvent, MaxResponse
	} else if err == nil && length <= maxPart {
		unit = wholeBody
	}
	r.begun = true
	r.addRewrite(unit, func(arrived []byte, last bool) (out []byte, _ error) {
		for part := range slices.Chunk(arrived, longest) {
			filtered, err := f(part, false)
			if err != nil {
				return nil, err
			}
			out = append(out, filtered...)
		}
		if !last {
			return out, nil
		}
		rest, err := f(nil, true)
		return append(out, rest...), err
	})
}

// EndBody ends the response with what the calling rewrite returns. The data plane reads no more of the upstream's body.
func (r *Response) EndBody() { r.ended = true }

// Reads counts the pieces in which the data plane has read the body so far. What the rewrites make of one piece is sent together.
func (r *Response) Reads() int { return r.passes }

// HasEvents reports whether the body is a stream of server-sent events.
func (r *Response) HasEvents() bool {
	return strings.HasPrefix(strings.ToLower(r.Header.Get("Content-Type")), "text/event-stream")
}

func (r *Response) addRewrite(unit bodyUnit, f func(part []byte, last bool) ([]byte, error)) {
	r.Header.Del("Content-Length")
	r.rewrites, r.unit = append(r.rewrites, f), max(r.unit, unit)
}

func unlessEmpty(f func([]byte) []byte) func([]byte, bool) ([]byte, error) {
	return func(part []byte, _ bool) ([]byte, error) {
		if len(part) == 0 {
			return part, nil
		}
		return f(part), nil
	}
}

// CopyBody gives f the upstream's body once all of it has passed, unless it has more than MaxResponse bytes.
func (r *Response) CopyBody(f func([]byte)) { r.copies = append(r.copies, f) }

// The other methods are for data planes.

// WantsBody reports whether Pass has use for more of the body.
func (r *Response) WantsBody() bool { return r.Rewrites() || len(r.copies) > 0 }

// Rewrites reports whether Pass returns something else than it gets.
func (r *Response) Rewrites() bool { return len(r.rewrites) > 0 }

// Ended reports whether a rewrite has called EndBody.
func (r *Response) Ended() bool { return r.ended }

// DropCopies is for a body that ends early, and so must not be copied.
func (r *Response) DropCopies() { r.copies = nil }

// Pass takes the next part of the body, and returns what to send in its place.
func (r *Response) Pass(part []byte, last bool) ([]byte, error) {
	r.passes++
	if r.Rewrites() && r.unit == anyPart {
		return r.passPart(part, last)
	}
	if size := len(r.held) + len(part); size > MaxResponse || !r.reserve(size) {
		if r.Rewrites() {
			return nil, ErrTooLarge
		}
		r.held, r.copies = nil, nil
	}
	if r.Rewrites() && r.unit == wholeEvent {
		return r.passEvents(part, last)
	}
	if r.WantsBody() {
		r.held = append(r.held, part...)
	}
	if !last {
		if r.Rewrites() {
			return nil, nil
		}
		return part, nil
	}
	for _, f := range r.copies {
		f(r.held)
	}
	var err error
	if r.Rewrites() {
		part, err = r.rewritten(r.held, true)
	}
	r.held, r.copies, r.rewrites = nil, nil, nil
	return part, err
}

// reserve reports whether size bytes may be held. It counts them twice, for append and for a step's result.
func (r *Response) reserve(size int) bool {
	if r.Reserve == nil || !r.WantsBody() || size <= r.reserved {
		return true
	}
	more := size - r.reserved
	r.reserved = size
	return r.Reserve(2 * more)
}

func (r *Response) passPart(part []byte, last bool) ([]byte, error) {
	part, err := r.rewritten(part, last)
	if last {
		r.copies, r.rewrites = nil, nil
	}
	return part, err
}

// endOfEvent matches the end of a line and an empty one.
var endOfEvent = regexp.MustCompile(`\n\r?\n|\r\r`)

func (r *Response) passEvents(part []byte, last bool) ([]byte, error) {
	var out []byte
	from := max(0, len(r.held)-2) // what precedes it has no end of an event
	r.held = append(r.held, part...)
	for at := endOfEvent.FindIndex(r.held[from:]); at != nil; at = endOfEvent.FindIndex(r.held) {
		end := from + at[1]
		event, err := r.rewritten(r.held[:end:end], false)
		if err != nil {
			return nil, err
		}
		out, r.held, from = append(out, event...), r.held[end:], 0
	}
	if !last {
		return out, nil
	}
	rest, err := r.rewritten(r.held, true)
	r.held, r.copies, r.rewrites = nil, nil, nil
	return append(out, rest...), err
}

// rewritten returns nil with an error.
func (r *Response) rewritten(part []byte, last bool) (_ []byte, err error) {
	if r.begun = r.begun || len(part) > 0; !r.begun { // only FilterParts fills an empty body
		return part, nil
	}
	for _, f := range r.rewrites {
		if part, err = f(part, last); err != nil {
			return nil, err
		}
	}
	return part, nil
}
