package luaapi

import (
	"fmt"

	"github.com/musterhq/muster/internal/lua"
)

// requestBody is nil for an empty body. After access it is what code has read or set, as in nginx.
func (r *Request) requestBody() lua.Value {
	if r.beforeUpstream() {
		body, err := r.host.Body()
		r.check(err)
		r.read(len(body))
		// Code often asks several times, and should pay for one copy.
		if last, _ := r.body.(string); last != string(body) {
			r.write(len(body))
			r.keepBody(string(body))
		}
	}
	return r.body
}

func (r *Request) keepBody(body string) {
	r.body = body
	if body == "" {
		r.body = nil
	}
}

func readBody(r *Request, _ values) values {
	r.requestBody()
	return nil
}

func getBodyData(r *Request, _ values) values { return values{r.requestBody()} }

func setBodyData(r *Request, args values) values {
	body := r.s.CheckString(args, 0)
	r.write(len(body))
	r.check(r.host.SetBody([]byte(body)))
	r.keepBody(body)
	return nil
}

func getPostArguments(r *Request, _ values) values {
	body, _ := r.requestBody().(string)
	return values{r.decodeArguments(body)}
}

func coreBody(r *Request, args values) values {
	body, _ := r.requestBody().(string)
	if limit := r.s.OptInt(args, 0, len(body)); len(body) > limit {
		return values{nil, fmt.Sprintf("request size %d is greater than the maximum size %d allowed", len(body), limit)}
	}
	return values{r.body}
}

func coreJSONBody(r *Request, args values) values {
	fail := func(reason string) values { return values{nil, r.table("message", reason)} }
	body := coreBody(r, args)
	if len(body) > 1 {
		return fail("could not get body: " + body[1].(string))
	}
	if body[0] == nil {
		return fail("could not get body: request body is empty")
	}
	decoded := safely(decodeJSON)(r, body)
	if len(decoded) > 1 {
		return fail("could not parse JSON request body: " + r.s.ToString(decoded[1]))
	}
	return decoded
}
