package behaviour

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/musterhq/muster/test/e2e/upstream"
)

// Observation is what the requests of one step came to, whatever the step expects.
type Observation struct {
	// Step is the index of the step, and Config the name of the configuration that it ran with.
	Step   int
	Config string
	// Facts describe the responses and the backends' requests, such as `status 401` or `upstream header x-user: ann`. Those of
	// repeated requests are merged.
	Facts map[string]bool
	// Exchange is the step's first request. Its URL is empty if the request cannot be traced.
	Exchange Exchange
}

// Observe is [Case.Run] without expectations: it returns what each step with a request came to.
func (c *Case) Observe(ctx context.Context, w *World, gate Gate, apply func(ctx context.Context, config string) error) ([]Observation, error) {
	if err := w.Reset(); err != nil {
		return nil, err
	}
	var all []Observation
	config := FirstConfig
	for i, s := range c.Steps {
		tries := w.tries()
		if err := w.step(ctx, c, gate, s, apply); err != nil && !s.request() {
			return nil, fmt.Errorf("step %d (%s): %w", i+1, s, err)
		}
		if s.Apply != "" {
			config = s.Apply
		}
		if !s.request() {
			continue
		}
		o := Observation{Step: i, Config: config, Facts: map[string]bool{}}
		for _, a := range w.answers {
			a.addFacts(o.Facts)
		}
		if a := w.answers[0]; a.sent.host != "" && s.Browser == "" && s.GRPC == "" {
			o.Exchange = w.sentIn(s, a.sent, a.sentHeader)
		}
		for name := range s.Expect.Newest { // the backends of plugins, such as forward-auth's
			if b := w.backends[name]; b.Requests() > tries[name] {
				addRequestFacts(o.Facts, "backend "+name, b.Newest())
			}
		}
		all = append(all, o)
	}
	return all, ctx.Err()
}

func (a answer) addFacts(facts map[string]bool) {
	if a.err != nil {
		facts["status none"] = true
		return
	}
	facts[fmt.Sprint("status ", a.status, a.grpc)] = true
	addHeaderFacts(facts, "response", a.header)
	if a.echo.From == "" {
		facts["response body "+a.body] = true
	} else {
		addRequestFacts(facts, "upstream", a.echo)
	}
}

func addRequestFacts(facts map[string]bool, prefix string, e upstream.Echo) {
	facts[prefix+" is "+e.From], facts[prefix+" body "+e.Body] = true, true
	facts[strings.Join([]string{prefix, "request", e.Method, e.Host, e.Path, e.Proto, e.SNI, e.ClientCert}, " ")] = true
	addHeaderFacts(facts, prefix, asHeader(e.Headers))
}

// addHeaderFacts also adds each name alone, which shows that a header with a random value has come or gone.
func addHeaderFacts(facts map[string]bool, prefix string, h http.Header) {
	for name := range h {
		fact := prefix + " header " + strings.ToLower(name)
		facts[fact] = true
		if !volatile.MatchString(name) {
			facts[fact+": "+meaning(h, name)] = true
		}
	}
}
