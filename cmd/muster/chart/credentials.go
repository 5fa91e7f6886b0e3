package chart

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/pem"
	"fmt"
	"slices"
	"time"

	"filippo.io/age"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/auth"
)

const (
	// A join token works for tokenTTL, and is replaced after tokenRenewal.
	tokenTTL, tokenRenewal = 60 * 24 * time.Hour, 7 * 24 * time.Hour
	metricsKeyName         = "helm-metrics"
)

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
	//lint:ignore SA1019 the type of key that atrest.Generate makes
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

// tryKey fails with Unauthenticated if the cluster does not accept a key.
func tryKey(ctx context.Context, conn *grpc.ClientConn, key []byte) error {
	_, err := musterv1.NewAccessServiceClient(conn).CanI(withKey(ctx, key), &musterv1.CanIRequest{Verb: "read", Kind: "group"})
	return err
}

// metricsKey returns key if the cluster accepts it, and otherwise a new one. Prometheus reloads it.
func metricsKey(ctx context.Context, conn *grpc.ClientConn, key []byte) ([]byte, error) {
	if key != nil {
		if err := tryKey(ctx, conn, key); status.Code(err) != codes.Unauthenticated {
			return key, err
		}
	}
	access := musterv1.NewAccessServiceClient(conn)
	// An earlier attempt may have created a key and failed to store it.
	if _, err := access.RevokeApiKey(ctx, &musterv1.RevokeApiKeyRequest{Name: metricsKeyName}); err != nil && status.Code(err) != codes.NotFound {
		return nil, err
	}
	key = []byte(auth.GenerateKey())
	hash := sha256.Sum256(key)
	_, err := access.CreateApiKey(ctx, &musterv1.CreateApiKeyRequest{
		Key: &musterv1.ApiKey{Name: metricsKeyName, Sha256: hash[:], Grant: &musterv1.Grant{Role: musterv1.Role_ROLE_VIEWER, AllGroups: true}},
	})
	return key, err
}

// forgetRegistration notices a Secret that has outlived the servers' volumes: the cluster has neither
// its group nor the key for metrics. Its result must be stored before either is created, after which
// a lost key looks like a revoked one.
func forgetRegistration(ctx context.Context, conn *grpc.ClientConn, id string, _ data) (data, error) {
	_, err := musterv1.NewAdminServiceClient(conn).GetGroup(ctx, &musterv1.GetGroupRequest{Group: id})
	if status.Code(err) != codes.NotFound {
		return nil, err
	}
	list, err := musterv1.NewAccessServiceClient(conn).ListApiKeys(ctx, &musterv1.ListApiKeysRequest{})
	if err != nil || slices.ContainsFunc(list.GetKeys(), func(k *musterv1.ApiKey) bool { return k.GetName() == metricsKeyName }) {
		return nil, err
	}
	return data{"registered": nil}, nil
}

// controllerKey makes the cluster accept the key of a group's controller, once: a revoked one stays so.
func (r Release) controllerKey(ctx context.Context, conn *grpc.ClientConn, id string, has data) (data, error) {
	hash := sha256.Sum256(has["api-key"])
	if !r.Groups[id].Ingress || bytes.Equal(has["registered"], hash[:]) {
		return nil, nil
	}
	_, err := musterv1.NewAccessServiceClient(conn).CreateApiKey(ctx, &musterv1.CreateApiKeyRequest{
		Key: &musterv1.ApiKey{Name: "ingress-" + id, Sha256: hash[:], Grant: &musterv1.Grant{Role: musterv1.Role_ROLE_EDITOR, Groups: []string{id}}},
	})
	if status.Code(err) == codes.AlreadyExists && tryKey(ctx, conn, has["api-key"]) == nil {
		err = nil
	}
	return data{"registered": hash[:]}, err
}

// joinToken replaces the group's token if it is due, names other servers, or is unknown to the cluster.
func (r Release) joinToken(ctx context.Context, conn *grpc.ClientConn, id string, has data) (data, error) {
	tokens := musterv1.NewJoinTokenServiceClient(conn)
	if token, err := join.ParseToken(string(has["join-token"])); err == nil && slices.Equal(token.Servers, r.XDS) {
		list, err := tokens.ListJoinTokens(ctx, &musterv1.ListJoinTokensRequest{Group: id})
		hash := token.Hash()
		if err != nil || slices.ContainsFunc(list.GetTokens(), func(t *musterv1.JoinToken) bool {
			return bytes.Equal(t.GetSha256(), hash[:]) && time.Until(t.GetExpiresAt().AsTime()) > tokenTTL-tokenRenewal
		}) {
			return nil, err
		}
	}
	resp, err := tokens.CreateJoinToken(ctx, &musterv1.CreateJoinTokenRequest{
		Role: musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, Group: id, Ttl: durationpb.New(tokenTTL), Servers: r.XDS,
	})
	return data{"join-token": []byte(resp.GetToken())}, err
}
