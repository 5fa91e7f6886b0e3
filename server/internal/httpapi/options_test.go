package httpapi

import (
	"net/http"
	"testing"
)

func TestAcceptsOnlyJSON(t *testing.T) {
	for accept, want := range map[string]bool{
		"application/json":                               true,
		"Application/JSON; charset=utf-8":                true,
		"application/json, application/*+json":           true, // Spring
		"application/x-ndjson;q=0, */*":                  true,
		"":                                               false,
		"*/*":                                            false,
		"text/plain":                                     false,
		"application/json;q=0":                           false,
		"application/json, application/*":                false,
		"application/json, application/x-ndjson":         false,
		"application/json, text/plain, */*":              false, // axios
		"application/json, */*;q=0.5":                    false, // HTTPie
		"application/json, text/javascript, */*; q=0.01": false, // jQuery
	} {
		if got := acceptsOnlyJSON(http.Header{"Accept": {accept}}); got != want {
			t.Errorf("%q: %t", accept, got)
		}
	}
}
