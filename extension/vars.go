package extension

import (
	"iter"
	"net/url"
	"strings"
)

// Var returns a variable of nginx, "" if the request has none of that name.
func (r *Request) Var(name string) string {
	switch name {
	case "remote_addr":
		return r.Client.String()
	case "consumer_name":
		return r.Consumer()
	case "host":
		return strings.ToLower((&url.URL{Host: r.Host}).Hostname())
	case "http_host":
		return r.Host
	case "scheme":
		return r.Scheme
	case "request_method":
		return r.Method
	case "request_uri":
		return r.URI()
	case "args", "query_string":
		return r.Query
	case "uri":
		if path, err := url.PathUnescape(r.Path); err == nil {
			return path
		}
		return r.Path
	}
	switch kind, name, _ := strings.Cut(name, "_"); kind {
	case "http":
		return r.Header.Get(strings.ReplaceAll(name, "_", "-"))
	case "arg":
		return Arguments(r.Query).Get(name)
	case "cookie":
		for cookie, value := range r.Cookies() {
			if cookie == name {
				return value
			}
		}
	}
	return ""
}

// Cookies yields names and values. net/http would hide those with unusual characters, and all if there are
// many, which the upstream gets nevertheless.
func (r *Request) Cookies() iter.Seq2[string, string] {
	return func(yield func(string, string) bool) {
		for cookie := range strings.SplitSeq(strings.Join(r.Header["Cookie"], ";"), ";") {
			name, value, ok := strings.Cut(strings.Trim(cookie, " \t"), "=")
			if len(value) > 1 && value[0] == '"' && value[len(value)-1] == '"' {
				value = value[1 : len(value)-1]
			}
			if ok && !yield(strings.TrimRight(name, " \t"), value) {
				return
			}
		}
	}
}

// Arguments reads a query or a form. url.ParseQuery would hide from a check the arguments with
// a semicolon or a bad escape, which the upstream gets nevertheless.
func Arguments(query string) url.Values {
	unescape := func(s string) string {
		if plain, err := url.QueryUnescape(s); err == nil {
			return plain
		}
		return s
	}
	args := url.Values{}
	for arg := range strings.SplitSeq(query, "&") {
		if name, value, _ := strings.Cut(arg, "="); name != "" {
			args.Add(unescape(name), unescape(value))
		}
	}
	return args
}
