package behaviour

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// volatile headers differ between two requests or two addresses.
var volatile = regexp.MustCompile(`^(?i:date|server|content-length|x-envoy-.*|x-request-id|x-trace|x-forwarded-port|connection|keep-alive|traceparent|age|set-cookie|x-ratelimit-reset)$`)

// Outcome is what became of a request.
type Outcome struct{ answer answer }

// Observe sends a request to a data plane.
func (w *World) Observe(ctx context.Context, gate Gate, s Step) Outcome {
	return Outcome{w.send(ctx, gate, s, 0)}
}

// Admitted returns the backend whose response the client got, "" for none, and the headers that it
// saw, if the response still describes them. The error is that of a request without a response.
func (o Outcome) Admitted() (backend string, seen map[string]string, err error) {
	return o.answer.echo.From, o.answer.echo.Headers, o.answer.err
}

// Compare sends a request to two data planes and returns how the outcomes differ.
func (w *World) Compare(ctx context.Context, one, other Gate, s Step) error {
	return w.Observe(ctx, one, s).Compare(w.Observe(ctx, other, s))
}

// Compare returns how two responses, and the requests that the backends saw, differ.
func (o Outcome) Compare(other Outcome) error {
	a, b := o.answer, other.answer
	if a.err != nil || b.err != nil {
		return errors.Join(a.err, b.err)
	}
	var d differences
	if a.status != b.status {
		return fmt.Errorf("status %d and %d", a.status, b.status)
	}
	d.seen(a.echo, Seen{Method: b.echo.Method, Path: b.echo.Path, Host: b.echo.Host})
	d.text("from", a.echo.From, b.echo.From)
	d.sameHeaders("", a.header, b.header)
	d.sameHeaders("seen ", asHeader(a.echo.Headers), asHeader(b.echo.Headers))
	// Envoy has more reasons for refusing a token than the gateway.
	refusedToken := strings.HasPrefix(a.body, "Jwt ") && strings.HasPrefix(b.body, "Jwt ")
	if a.echo.From == "" && a.body != b.body && !refusedToken {
		d.add("body", a.body, b.body)
	}
	if len(d) == 0 {
		return nil
	}
	return errors.New(strings.Join(d, "; "))
}

func (d *differences) sameHeaders(what string, a, b http.Header) {
	names := maps.Clone(a)
	maps.Copy(names, b)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if got, want := meaning(a, name), meaning(b, name); got != want && !volatile.MatchString(name) {
			d.add(what+name, got, want)
		}
	}
}

// meaning returns a header's value in a form that is the same for equivalent spellings.
func meaning(h http.Header, name string) string {
	values := h.Values(name)
	text := strings.Join(values, ", ")
	switch {
	case name == "Vary": // a set of names
		names := strings.Fields(strings.ReplaceAll(strings.ToLower(text), ",", " "))
		slices.Sort(names)
		return strings.Join(slices.Compact(names), ", ")
	case name == "Location":
		return origin.ReplaceAllStringFunc(text, strings.ToLower)
	case strings.HasPrefix(name, "X-Ratelimit-") && len(values) > 1: // the route's is first; see docs/traffic/rate-limits.md
		return values[0]
	}
	return text
}

// origin is the part of a URL that is case-insensitive.
var origin = regexp.MustCompile(`^\w+://[^/?#]*`)

func asHeader(values map[string]string) http.Header {
	h := http.Header{}
	for name, value := range values {
		h.Set(name, value)
	}
	return h
}
