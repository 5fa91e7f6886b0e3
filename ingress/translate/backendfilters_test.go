package translate_test

import (
	"strings"
	"testing"
)

// routeTo returns a Gateway and an HTTPRoute with one rule for the backends.
func routeTo(backends string) string {
	return strings.Replace(routes(1), "{name: orders, port: 80}", backends, 1)
}

func TestTranslate_FiltersOfBackends(t *testing.T) {
	const closed = `"response_status":500`
	response := func(value string) string {
		return "{type: ResponseHeaderModifier, responseHeaderModifier: {add: [{name: Set-Cookie, value: " + value + "}]}}"
	}
	const request = "{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: X-Side, value: canary}]}}"
	for name, c := range map[string]struct {
		filters       string
		group, status []string
	}{
		"response":                {response("side=canary"), []string{`"response_headers":{"add":{"Set-Cookie":"side=canary"}}`, "!" + closed}, []string{"!warning"}},
		"invalid response header": {response("$novelty"), []string{"!Set-Cookie", "!" + closed}, []string{"warning", "$novelty"}},
		"invalid request header":  {strings.Replace(request, "canary", "$novelty", 1), []string{closed}, []string{"$novelty"}},
		"another filter":          {"{type: ExternalAuth}", []string{closed}, []string{"a backend supports only"}},
	} {
		t.Run(name, func(t *testing.T) {
			got := translated(t, routeTo("{name: orders, port: 80}, {name: leaving, port: 80, filters: ["+c.filters+"]}"))
			wantIn(t, got.group, c.group...)
			wantIn(t, got.status, c.status...)
		})
	}
}

func TestTranslate_WhatGuardsNothingClosesNoRoute(t *testing.T) {
	for name, objects := range map[string]string{
		"sessionPersistence": strings.Replace(routes(1), "backendRefs:", "sessionPersistence: {type: Cookie}, backendRefs:", 1),
		"cors":               strings.Replace(routes(1), "backendRefs:", "filters: [{type: CORS, cors: {allowOrigins: ['https://a.test'], maxAge: -5}}], backendRefs:", 1),
		"custom-headers":     teams() + ingress("a/shop", 1, "shop.test/", "custom-headers=b/headers"),
	} {
		t.Run(name, func(t *testing.T) {
			got := translated(t, objects)
			wantIn(t, got.group, "upstream_id", `!"response_status":50`)
			wantIn(t, got.status, "warning", "!Accepted=False")
		})
	}
}
