package apisixapi

import (
	"context"
	"net/http"

	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/httpapi"
)

// waitRequest reads the parameter wait. It returns nil if there is none.
func (c *call) waitRequest() (*musterv1.WaitRequest, error) {
	req, err := httpapi.ParseWait(c.group, c.query)
	if err != nil {
		return nil, invalid("%s", status.Convert(err).Message())
	}
	return req, nil
}

// wait returns when the data planes have acknowledged a revision. It fails early if they cannot.
func (c *call) wait(ctx context.Context, req *musterv1.WaitRequest) error {
	if err := httpapi.AwaitWrite(ctx, c.fleet, req); err != nil {
		return fail(http.StatusFailedDependency, "%s", status.Convert(err).Message())
	}
	return nil
}
