package apisixapi

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// impliesType reports whether path is a service's type, and an inline upstream is sent. Its scheme allows only one type.
func impliesType(path string, sent object) bool { return path == "type" && sent["upstream"] != nil }

// showStreamTypes gives the type stream to those of the services that have only stream routes. adc's backend api7ee
// lists the stream routes of no other service, so it would create them in every sync and never delete them.
func (c *call) showStreamTypes(ctx context.Context, services []*musterv1.StoredResource) error {
	resp, err := c.admin.ListResources(ctx, &musterv1.ListResourcesRequest{Group: c.group, Kinds: []musterv1.Kind{musterv1.Kind_KIND_STREAM_ROUTE}})
	if status.Code(err) == codes.PermissionDenied { // the key is limited to other kinds
		return nil
	} else if err != nil {
		return err
	}
	used := map[string]bool{}
	for _, stored := range resp.GetResources() {
		used[stored.GetResource().GetStreamRoute().GetServiceId()] = true
	}
	for _, stored := range services {
		service := stored.GetResource().GetService()
		if !used[service.GetId()] || service.GetType() == "stream" {
			continue
		}
		routes, err := c.admin.ListResources(ctx, &musterv1.ListResourcesRequest{
			Group: c.group, Kinds: []musterv1.Kind{musterv1.Kind_KIND_ROUTE}, Parent: service.GetId(), PageSize: 1,
		})
		if err != nil {
			return err
		}
		if len(routes.GetResources()) == 0 {
			service.Type = "stream"
		}
	}
	return nil
}
