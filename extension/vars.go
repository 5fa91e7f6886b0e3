package extension

import (
	"net/http"
	"net/url"
	"os"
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
		args, _ := url.ParseQuery(r.Query) // it returns those that are well-formed
		return args.Get(name)
	case "cookie":
		if c, err := (&http.Request{Header: r.Header}).Cookie(name); err == nil {
			return c.Value
		}
	}
	return ""
}

// Expand replaces $name and ${name} in a text by variables.
func (r *Request) Expand(text string) string { return os.Expand(text, r.Var) }
