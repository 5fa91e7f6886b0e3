package luaapi

import (
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/lua"
)

const (
	maxAnswer = 8 << 20
	// maxNesting bounds the depth of tables, and so ends cycles.
	maxNesting = 200
)

// flatten appends a value, or the items of a list at any depth.
func (r *Request) flatten(to []byte, v lua.Value, depth int) []byte {
	switch v := v.(type) {
	case *lua.Function:
		r.s.Raise("bad argument (string, number, boolean, nil, ngx.null or array table expected, got function)")
	case *lua.Table:
		r.nest(depth)
		length, isArray := r.arrayLength(v)
		if !isArray {
			r.s.Raise("bad argument (non-array table found)")
		}
		for i := range length {
			to = r.flatten(to, v.Get(float64(i+1)), depth+1)
		}
		return to
	}
	return r.appendText(to, r.printed(v))
}

func (r *Request) nest(depth int) {
	r.s.Step(2)
	if depth > maxNesting {
		r.s.Raise("excessive nesting: a table contains itself, or is more than %d levels deep", maxNesting)
	}
}

func printer(end string) native {
	return func(r *Request, args values) values {
		body := r.response.Body
		for _, arg := range args {
			body = r.flatten(body, arg, 0)
		}
		r.send(append(body, end...))
		return values{1.0}
	}
}

// send makes the response the answer, and fixes its status and headers.
func (r *Request) send(body []byte) {
	if len(body) > maxAnswer {
		r.abort("the body of the answer is larger than %d MiB", maxAnswer>>20)
	}
	if r.response.Status == 0 {
		r.response.Status = 200
	}
	r.response.Body, r.sent, r.responded = body, true, true
}

func (r *Request) completeAnswer() {
	switch answer := r.response; {
	case answer.Status == 204 || answer.Status == 304:
		answer.Body = nil
	case len(answer.Body) > 0 && answer.Header["Content-Type"] == nil:
		answer.Header["Content-Type"] = []string{"text/plain; charset=utf-8"}
	}
}

func (r *Request) status() lua.Value {
	r.needPhase(inRequest, "ngx.status")
	return float64(r.response.Status)
}

func (r *Request) setStatus(v lua.Value) {
	r.needPhase(inRequest, "ngx.status")
	status, _ := r.s.AsNumber(v)
	switch {
	case v == nil:
		r.s.Raise("the status must be a number, and is nil")
	case !(status >= 200 && status < 600):
		r.abort("the status %s is not between 200 and 599", r.s.ToString(v))
	case !r.sent:
		r.response.Status = int(status)
	case int(status) != r.response.Status:
		r.log(levelError, values{"attempt to set the status ", status, " after sending out response headers"})
	}
}

func ngxExit(r *Request, args values) values {
	status := r.s.CheckInt(args, 0)
	switch {
	case status == 0 && !r.sent && r.beforeUpstream():
		r.abort("ngx.exit(ngx.OK) without an answer would skip the other plugins; use return to let the request continue")
	case status == 0:
	case r.beforeUpstream() && r.response.Status != 0 && (status == 200 || (status > 201 && status < 300 && status != 204)):
		r.responded = true // nginx keeps ngx.status, unless it has a response of its own for the status
	default:
		r.setStatus(float64(status))
		r.responded = true
	}
	r.s.Abort(errExit)
	return nil
}

// respond is core.response.exit, but returns. It reports whether it was given a status.
func (r *Request) respond(args values) (hasStatus bool) {
	if _, hasStatus = lua.Arg(args, 0).(float64); hasStatus {
		r.setStatus(args[0])
		args, r.responded = args[1:], true
	}
	for _, v := range args {
		if v == nil {
			continue
		}
		r.needPhase(inAccess, "the body of an answer")
		if _, is := v.(*lua.Table); is {
			r.send(append(r.appendJSON(r.response.Body, v, 0), '\n'))
		} else {
			r.send(r.flatten(r.response.Body, v, 0))
		}
	}
	return hasStatus
}

func coreExit(r *Request, args values) values {
	if r.respond(args) {
		r.s.Abort(errExit)
	}
	return nil
}

func coreSay(r *Request, args values) values { return coreExit(r, append(values{nil}, args...)) }

func ngxRedirect(r *Request, args values) values {
	location, status := r.text(args, 0), r.s.OptInt(args, 1, 302)
	if !slices.Contains([]int{301, 302, 303, 307, 308}, status) {
		r.s.Raise("only the statuses 301, 302, 303, 307 and 308 are allowed")
	}
	if r.sent {
		r.s.Raise("attempt to call ngx.redirect after sending out the headers")
	}
	r.setResponseHeader("Location", location, false)
	return ngxExit(r, values{float64(status)})
}

func clearBodyHeaders(r *Request, _ values) values {
	for name := range strings.FieldsSeq("Content-Encoding Last-Modified Etag") {
		r.setResponseHeader(name, nil, false)
	}
	return nil
}
