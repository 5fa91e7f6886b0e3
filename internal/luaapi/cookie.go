package luaapi

import (
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/lua"
)

const noCookie = "no cookie found in the current request"

// cookieJar is the data of an object of resty.cookie. The object keeps the request's header, and the table of its cookies.
type cookieJar struct{}

// cookieAttributes are in the order of lua-resty-cookie.
var cookieAttributes = []struct {
	field, text string
	isFlag      bool
}{
	{"expires", "; Expires=", false}, {"max_age", "; Max-Age=", false}, {"domain", "; Domain=", false}, {"path", "; Path=", false}, {"secure", "; Secure", true},
	{"httponly", "; HttpOnly", true}, {"samesite", "; SameSite=", false}, {"partitioned", "; Partitioned", true}, {"extension", "; ", false},
}

func newCookieJar(r *Request, _ values) values {
	jar := r.object("resty.cookie", cookieJar{}).(*lua.Userdata)
	jar.Kept = r.table("header", r.variable("http_cookie"))
	return values{jar}
}

func (r *Request) cookieJar(args values) *lua.Table {
	receiver[cookieJar](r, args)
	return args[0].(*lua.Userdata).Kept
}

// allCookies parses as lua-resty-cookie does: a name runs to the next =, a value ends at a blank too, and the last of a name counts.
func allCookies(r *Request, args values) values {
	kept := r.cookieJar(args)
	rest, found := kept.Get("header").(string)
	if !found {
		return values{nil, noCookie}
	}
	if kept.Get("all") == nil {
		r.s.Step(len(rest))
		all := r.s.NewTable()
		for {
			name, after, found := strings.Cut(strings.TrimLeft(rest, " \t"), "=")
			if !found {
				break
			}
			end := strings.IndexAny(after, "; \t")
			if end < 0 {
				r.s.Set(all, name, after)
				break
			}
			r.s.Set(all, name, after[:end])
			rest = after[end+1:]
		}
		r.s.Set(kept, "all", all)
	}
	return values{kept.Get("all")}
}

func getCookie(r *Request, args values) values {
	all := allCookies(r, args)
	if all[0] == nil {
		return all
	}
	return values{r.s.Index(all[0], lua.Arg(args, 1))}
}

func cookieSize(r *Request, args values) values {
	header, _ := r.cookieJar(args).Get("header").(string)
	return values{float64(len(header))}
}

// cookieString gives the value of a Set-Cookie header.
func cookieString(r *Request, args values) values {
	cookie := r.s.CheckTable(args, 0)
	key, value := r.s.Index(cookie, "key"), r.s.Index(cookie, "value")
	if !lua.Truthy(key) || !lua.Truthy(value) {
		return values{nil, `missing cookie field "key" or "value"`}
	}
	var line []byte
	add := func(text string, v lua.Value) {
		line = r.appendText(r.appendText(line, text), r.s.CheckString(values{v}, 0))
	}
	add("", key)
	add("=", value)
	for _, attribute := range cookieAttributes {
		v := r.s.Index(cookie, attribute.field)
		if other := r.s.Index(cookie, "max-age"); attribute.field == "max_age" && lua.Truthy(other) {
			v = other
		}
		switch {
		case !lua.Truthy(v):
		case attribute.field == "samesite" && v != "Strict" && v != "Lax" && v != "None":
			r.log(levelWarning, values{"SameSite value must be 'Strict', 'Lax' or 'None'"})
		case attribute.isFlag:
			add(attribute.text, "")
		default:
			add(attribute.text, v)
		}
	}
	return values{string(line)}
}

func setCookie(r *Request, args values) values {
	r.cookieJar(args)
	baked := cookieString(r, args[1:])
	line, ok := baked[0].(string)
	if !ok {
		return baked
	}
	lines := r.response.Header["Set-Cookie"]
	r.read(len(line) * len(lines))
	if !slices.Contains(lines, line) {
		r.setResponseHeader("Set-Cookie", line, true)
	}
	return values{true}
}
