package plugins

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"slices"

	"github.com/musterhq/muster/extension"
)

type degraphql struct {
	bodyLimit
	decoding
	Query     string
	Variables []string
	Operation string `json:"operation_name"`
}

func (p *degraphql) Request(ctx context.Context, r *extension.Request) *extension.Response {
	if r.Upgrade || r.Method != http.MethodGet && r.Method != http.MethodPost {
		return extension.Text(http.StatusMethodNotAllowed, "")
	}
	body, refusal := p.body(r)
	if refusal != nil {
		return refusal
	}
	// Servers look for a query in both places, so the client's own must be in neither.
	if r.Method == http.MethodGet {
		query := url.Values{}
		for name, v := range graphQL(p, argumentsOf(r.Query)) {
			query.Set(name, textOf(v))
		}
		if r.Query = query.Encode(); len(body) > 0 {
			r.SetBody(nil)
		}
		return nil
	}
	var given map[string]json.RawMessage
	if p.Variables != nil {
		if err := p.inTurn(ctx, r, body, func() error { return json.Unmarshal(body, &given) }); err != nil || given == nil {
			return extension.Unreadable(err)
		}
	}
	r.Query = ""
	r.Header.Set("Content-Type", "application/json")
	r.SetBody([]byte(textOf(graphQL(p, given))))
	return nil
}

// graphQL returns the fields of the request for the upstream.
func graphQL[V any](p *degraphql, given map[string]V) map[string]any {
	fields := map[string]any{"query": p.Query}
	if p.Operation != "" {
		fields["operationName"] = p.Operation
	}
	if p.Variables != nil {
		maps.DeleteFunc(given, func(name string, _ V) bool { return !slices.Contains(p.Variables, name) })
		fields["variables"] = given
	}
	return fields
}
