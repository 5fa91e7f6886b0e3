package behaviour

import (
	"math/rand/v2"

	"github.com/musterhq/muster/test/e2e/internal/random"
)

// RandomConfig returns a configuration with routes that compete for requests, and plugins.
//
// Deprecated: the tests use a generator that covers more plugins.
func RandomConfig(r *rand.Rand) string {
	return random.Config(r, []string{"cors", "key-auth", "mocking", "redirect", "request-id", "response-rewrite"})
}

// RandomRequest returns a request that some route of a RandomConfig may take.
//
// Deprecated: see RandomConfig.
func RandomRequest(r *rand.Rand) Step {
	request := random.Request(r)
	s := Step{Send: request.Method + " http://" + request.Host + request.Target, Body: request.Body, Headers: map[string]Values{}}
	for name, value := range request.Header {
		if name != "authorization" { // tokens would differ between two sendings
			s.Headers[name] = Values{value}
		}
	}
	return s
}
