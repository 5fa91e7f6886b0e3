package chart

import (
	"context"
	"crypto/sha256"
	"encoding/pem"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"filippo.io/age"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/auth"
)

const (
	// tokenTTL is how long a join token works. The chart runs the job once a week.
	tokenTTL = 60 * 24 * time.Hour
	// One attempt takes attemptTimeout at most; the next begins after attemptPause.
	attemptTimeout, attemptPause = time.Minute, 2 * time.Second
)

// Release is what the chart passes to the job, as JSON.
type Release struct {
	// Name begins the names of the Secrets.
	Name string
	// CertManager says that it, not the job, makes the authority.
	CertManager bool
	// Admin is the host:port of the admin API, XDS those of the servers' xDS ports.
	Admin  string
	XDS    []string
	Groups map[string]Group // by id
}

// Group is a group of the release.
type Group struct {
	Ingress  bool
	ImageTag string
	// Level is the group's feature level; 0 leaves it as it is.
	Level uint32
}

// Setup tries until it has succeeded or ctx ends: the servers start only after its first part.
func (r Release) Setup(ctx context.Context, secrets *Secrets, logger *slog.Logger) error {
	pause := time.NewTicker(attemptPause)
	defer pause.Stop()
	// Levels wait for data planes, which need the join tokens first. The tokens are made only once.
	steps := []step{r.group, r.controllerKey, r.joinToken}
	for {
		err := r.attempt(ctx, secrets, steps)
		if err == nil {
			steps = nil
			err = r.attempt(ctx, secrets, []step{r.level})
		}
		if err == nil {
			logger.Info("the release is set up", "groups", len(r.Groups))
			return nil
		}
		logger.Warn("the release is not set up yet", "error", err)
		select {
		case <-ctx.Done():
			return err
		case <-pause.C:
		}
	}
}

// step sets up one thing for a group, and returns what to add to the group's Secret.
type step func(ctx context.Context, conn *grpc.ClientConn, id string, has data) (data, error)

func (r Release) attempt(ctx context.Context, secrets *Secrets, steps []step) error {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	authority, err := secrets.add(ctx, r.Name+"-authority", r.authority)
	if err != nil {
		return err
	}
	keys, err := secrets.add(ctx, r.Name+"-keys", serverKeys)
	if err != nil {
		return err
	}
	conn, err := grpc.NewClient("passthrough:///"+r.Admin, grpc.WithTransportCredentials(credentials.NewTLS(trusting(authority["tls.crt"]))))
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx = metadata.AppendToOutgoingContext(ctx, "x-api-key", string(keys["api-key"]))
	// The tokens come last, so that attempts that fail at one group do not pile up those of others.
	for _, step := range steps {
		for id := range r.Groups {
			if _, err := secrets.add(ctx, r.Name+"-group-"+id, func(has data) (data, error) { return step(ctx, conn, id, has) }); err != nil {
				return fmt.Errorf("group %s: %w", id, err)
			}
		}
	}
	return nil
}

func (r Release) authority(has data) (data, error) {
	if r.CertManager || has["tls.key"] != nil {
		return nil, nil
	}
	made, err := join.NewAuthority(server.DefaultTrustDomain, time.Now())
	if err != nil {
		return nil, err
	}
	kept, err := made.Kept()
	return data{"tls.crt": made.PEM(), "tls.key": pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: kept.GetKey()})}, err
}

func serverKeys(has data) (data, error) {
	if has["at-rest.key"] != nil {
		return nil, nil
	}
	atRest, err := age.GenerateX25519Identity()
	if err != nil {
		return nil, err
	}
	key := []byte(auth.GenerateKey())
	return data{
		"at-rest.key": []byte(atRest.String()), "api-key": key,
		"api-keys.json": fmt.Appendf(nil, `[{"name": "helm", "role": "admin", "sha256": "%x"}]`, sha256.Sum256(key)),
	}, nil
}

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
func (r Release) level(ctx context.Context, conn *grpc.ClientConn, id string, _ data) (data, error) {
	want := r.Groups[id].Level
	if want == 0 {
		return nil, nil
	}
	fleet, err := musterv1.NewFleetServiceClient(conn).ListDataPlanes(ctx, &musterv1.ListDataPlanesRequest{Group: id})
	if err != nil {
		return nil, err
	}
	older := slices.ContainsFunc(fleet.GetRelays(), func(r *musterv1.Relay) bool { return r.GetConnected() && r.GetLevel() < want }) ||
		slices.ContainsFunc(fleet.GetDataPlanes(), func(dp *musterv1.DataPlane) bool {
			return dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE && dp.GetLevel() != 0 && dp.GetLevel() < want
		})
	_, err = musterv1.NewAdminServiceClient(conn).UpdateGroup(ctx, &musterv1.UpdateGroupRequest{
		Group: &musterv1.Group{Id: id, Level: want}, UpdateMask: []string{"level"}, Force: !older,
	})
	return nil, err
}

// controllerKey makes the cluster accept the key of a group's controller, once: a revoked one stays so.
func (r Release) controllerKey(ctx context.Context, conn *grpc.ClientConn, id string, has data) (data, error) {
	hash := sha256.Sum256(has["api-key"])
	if !r.Groups[id].Ingress || string(has["registered"]) == string(hash[:]) {
		return nil, nil
	}
	_, err := musterv1.NewAccessServiceClient(conn).CreateApiKey(ctx, &musterv1.CreateApiKeyRequest{
		Key:       &musterv1.ApiKey{Name: "ingress-" + id, Sha256: hash[:], Grant: &musterv1.Grant{Role: musterv1.Role_ROLE_EDITOR, Groups: []string{id}}},
		RequestId: fmt.Sprintf("%x", hash[:16]),
	})
	return data{"registered": hash[:]}, err
}

func (r Release) joinToken(ctx context.Context, conn *grpc.ClientConn, id string, _ data) (data, error) {
	resp, err := musterv1.NewJoinTokenServiceClient(conn).CreateJoinToken(ctx, &musterv1.CreateJoinTokenRequest{
		Role: musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, Group: id, Ttl: durationpb.New(tokenTTL), Servers: r.XDS,
	})
	return data{"join-token": []byte(resp.GetToken())}, err
}
