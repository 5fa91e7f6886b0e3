package extension

import (
	"iter"
	"net/url"

	"github.com/musterhq/muster/internal/catalog"
)

// Var returns a variable of nginx, "" if the request has none of that name.
func (r *Request) Var(name string) string { return catalog.VariableNamed(name).Value(r.exchange()) }

// Key is Var for the key of a limit. Of a header it returns the first line only, and of the path its last reading.
func (r *Request) Key(name string) string {
	x := r.exchange()
	if r.HasReadings() {
		x.Path = r.Header.Get(normalPathHeader)
	}
	return catalog.VariableNamed(name).Key(x)
}

func (r *Request) exchange() *catalog.Exchange {
	return &catalog.Exchange{
		Method: r.Method, Scheme: r.Scheme, Host: r.Host, Path: r.Path, Query: r.Query, Header: r.Header,
		Client: r.Client.String(), Consumer: r.Consumer(),
	}
}

// Cookies yields names and values. net/http would hide those with unusual characters, and all if there are
// many, which the upstream gets nevertheless.
func (r *Request) Cookies() iter.Seq2[string, string] { return catalog.Cookies(r.Header["Cookie"]) }

// Arguments reads a query or a form. url.ParseQuery would hide from a check the arguments with
// a semicolon or a bad escape, which the upstream gets nevertheless.
func Arguments(query string) url.Values {
	args := url.Values{}
	for name, value := range catalog.Arguments(query) {
		args.Add(name, value)
	}
	return args
}
