package chart

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
)

// group creates a group. It sets the image tag only when the chart's has changed, so that one of
// `muster group update` stays.
func (r Release) group(ctx context.Context, conn *grpc.ClientConn, id string, has data) (data, error) {
	admin, want := musterv1.NewAdminServiceClient(conn), &musterv1.Group{Id: id, Type: state.TypeGateway, ImageTag: r.Groups[id].ImageTag}
	added := data{"image-tag": []byte(want.GetImageTag())}
	if r.Groups[id].Ingress {
		want.Type = state.TypeIngressController
		if has["api-key"] == nil { // stored before the cluster knows it, so that it cannot get lost
			added["api-key"] = []byte(auth.GenerateKey())
		}
	}
	got, err := admin.GetGroup(ctx, &musterv1.GetGroupRequest{Group: id})
	if status.Code(err) == codes.NotFound {
		_, err = admin.CreateGroup(ctx, &musterv1.CreateGroupRequest{Group: want})
	} else if err == nil && (string(has["image-tag"]) != want.GetImageTag() || got.GetGroup().GetType() != want.GetType()) {
		_, err = admin.UpdateGroup(ctx, &musterv1.UpdateGroupRequest{Group: want, UpdateMask: []string{"image_tag"}}) // refuses another type
	}
	return added, err
}

const gatePrefix = "upgraded-"

// gate lets the group's pods of the release's image start. The keys of earlier images stay, for their
// remaining pods and for rollbacks.
func (r Release) gate(ctx context.Context, conn *grpc.ClientConn, id string, has data) (data, error) {
	key := gatePrefix + r.Gate
	if r.Gate == "" || has[key] != nil {
		return nil, nil
	}
	first := !slices.ContainsFunc(slices.Collect(maps.Keys(has)), func(key string) bool { return strings.HasPrefix(key, gatePrefix) })
	if first && r.Groups[id].Direct {
		if err := checkDirect(ctx, conn, id); err != nil {
			return nil, err
		}
	}
	list, err := musterv1.NewClusterServiceClient(conn).ListPeers(ctx, &musterv1.ListPeersRequest{})
	if err != nil {
		return nil, err
	}
	return data{key: []byte("true")}, checkUpgraded(list.GetPeers())
}

// checkDirect fails if a group has proxy settings. They were applied by hand, before the chart had the group,
// and removing them would break the traffic from the load balancer.
func checkDirect(ctx context.Context, conn *grpc.ClientConn, id string) error {
	list, err := musterv1.NewAdminServiceClient(conn).ListResources(ctx, &musterv1.ListResourcesRequest{Group: id, Kinds: []musterv1.Kind{musterv1.Kind_KIND_SETTINGS}})
	for _, stored := range list.GetResources() {
		if s := stored.GetResource().GetSettings(); s.GetTrustedProxies() != nil || s.GetProxyProtocol() {
			return fmt.Errorf("the new controller would remove trusted_proxies and proxy_protocol from the group's settings: "+
				"copy them to the values groups.%s.trustedProxies and groups.%[1]s.proxyProtocol", id)
		}
	}
	return err
}
