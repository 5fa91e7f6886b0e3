package chart

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
)

// group creates a group. It sets the image tag only when the chart's has changed, so that one of
// `muster group update` stays.
func (r Release) group(ctx context.Context, conn *grpc.ClientConn, id string, has data) (data, error) {
	admin, want := musterv1.NewAdminServiceClient(conn), &musterv1.Group{Id: id, Type: state.TypeGateway, ImageTag: r.Groups[id].ImageTag, Level: r.Groups[id].Level}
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

// level sets a group's feature level once no older data plane is connected. Those that are offline do
// not count, unlike on the command line: they are pods that a rollout has replaced.
func (r Release) level(ctx context.Context, conn *grpc.ClientConn, id string, logger *slog.Logger) error {
	want := r.Groups[id].Level
	if want == 0 {
		return nil
	}
	admin := musterv1.NewAdminServiceClient(conn)
	got, err := admin.GetGroup(ctx, &musterv1.GetGroupRequest{Group: id})
	if err != nil || got.GetGroup().GetLevel() == want {
		return err
	}
	fleet, err := musterv1.NewFleetServiceClient(conn).ListDataPlanes(ctx, &musterv1.ListDataPlanesRequest{Group: id})
	if err != nil {
		return err
	}
	older := slices.ContainsFunc(fleet.GetRelays(), func(r *musterv1.Relay) bool { return r.GetConnected() && r.GetLevel() < want }) ||
		slices.ContainsFunc(fleet.GetDataPlanes(), func(dp *musterv1.DataPlane) bool {
			return dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE && dp.GetLevel() != 0 && dp.GetLevel() < want
		})
	var preview *musterv1.PreviewLevelResponse
	if !older { // otherwise the attempt fails and is repeated
		preview, err = musterv1.NewLevelServiceClient(conn).PreviewLevel(ctx, &musterv1.PreviewLevelRequest{Group: id, Level: want})
	}
	// Force is meant for the offline data planes. It must not pass code that only a person can judge.
	needsPerson := !level.Level(got.GetGroup().GetLevel()).Has(level.BodyFilterParts) && level.Level(want).Has(level.BodyFilterParts) &&
		(err != nil || slices.ContainsFunc(preview.GetFeatures(), func(f *musterv1.LevelFeature) bool {
			return f.GetName() == "BodyFilterParts" && f.GetTotalAffected() > 0
		}))
	_, err = admin.UpdateGroup(ctx, &musterv1.UpdateGroupRequest{
		Group: &musterv1.Group{Id: id, Level: want}, UpdateMask: []string{"level"}, Force: !older && !needsPerson,
	})
	if err == nil {
		logPreview(logger.With("group", id, "level", want), preview)
	}
	return err
}

// logPreview logs the features that make a difference for a group. preview is nil if the servers gave none.
func logPreview(logger *slog.Logger, preview *musterv1.PreviewLevelResponse) {
	const shown = 20
	for _, f := range preview.GetFeatures() {
		var fields []string
		for _, a := range f.GetAffected()[:min(len(f.GetAffected()), shown)] {
			fields = append(fields, strings.TrimSpace(display.Title(a.GetObject())+" "+a.GetField()))
		}
		if len(fields) > 0 || f.GetClass() == musterv1.FeatureClass_FEATURE_CLASS_GENERAL {
			logger.Info("the new level changes a feature", "feature", f.GetName(), "description", f.GetDescription(), "remedy", f.GetRemedy(),
				"affected", f.GetTotalAffected(), "fields", fields)
		}
	}
	for _, w := range preview.GetFaults()[:min(len(preview.GetFaults()), shown)] {
		logger.Warn("the new level closes an object", "field", w.GetField(), "reason", w.GetMessage())
	}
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

// checkDirect fails if a group has proxy settings. Earlier charts had no values for them, so they were
// applied by hand, and removing them would break the traffic from the load balancer.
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
