package catalog

import (
	"strings"

	"github.com/musterhq/muster/wire"
)

// The rows of `cookie_NAME` and `http_x_forwarded_for` have the values that old caches rely on: the first cookie, and
// the header with the connection's address. The compiler writes the name that [Exact] returns.

const exactPrefix = "exact_"

// Exact returns the name under which a cookie or X-Forwarded-For has APISIX's value.
func Exact(name string) string { return exactPrefix + name }

// IsExact reports whether a name has the form that [Exact] returns. Users cannot write these.
func IsExact(name string) bool { return strings.HasPrefix(name, exactPrefix) }

// IsForwardedFor reports whether the variable is `http_x_forwarded_for`, in any spelling.
func (v Variable) IsForwardedFor() bool { return v.Header() == "x-forwarded-for" }

func (v Variable) exact() Variable {
	switch {
	case v.Name == "cookie_":
		v.format, v.value = `%CEL(re.capture(request.headers['cookie'], r'(?:[^;]*;)* *NAME=([^;]*).*'))%`, lastCookie
	case v.IsForwardedFor():
		v = Variable{
			Name: Exact("http_x_forwarded_for"), Places: everywhere, value: arrivedForwardedFor,
			format: wire.Extraction("x-forwarded-for", ",", `(\C*),[.-~ ]*`, `\1`),
		}
	default:
		return Variable{}
	}
	return v
}

func lastCookie(x *Exchange, name string) (last string) {
	for cookie, value := range Cookies(x.Header["Cookie"]) {
		if cookie == name {
			last = value
		}
	}
	return last
}

// arrivedForwardedFor returns the header without the entry that the data plane has appended.
func arrivedForwardedFor(x *Exchange, _ string) string {
	all := headerValue(x.Header, "x-forwarded-for")
	return all[:max(strings.LastIndexByte(all, ','), 0)]
}
