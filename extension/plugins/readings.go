package plugins

import (
	"context"
	"net/http"

	"github.com/musterhq/muster/extension"
)

// inEveryReading runs a guard that judges the path. If it admits the request but not each of its
// [extension.Request.Readings], the client gets 400.
func inEveryReading(ctx context.Context, r *extension.Request, judge func(context.Context, *extension.Request) *extension.Response) *extension.Response {
	readings := r.Readings() // before the guard changes headers
	if refusal := judge(ctx, r); refusal != nil {
		return refusal
	}
	for _, reading := range readings {
		if judge(ctx, reading) != nil {
			return extension.Text(http.StatusBadRequest, "")
		}
	}
	return nil
}
