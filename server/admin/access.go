package admin

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
)

// maxOverlap bounds how long a key may go on working beside its successor.
const maxOverlap = 90 * 24 * time.Hour

// CreateApiKey implements AccessService.
func (s *Service) CreateApiKey(ctx context.Context, req *musterv1.CreateApiKeyRequest) (*musterv1.CreateApiKeyResponse, error) {
	key := proto.CloneOf(req.GetKey())
	if err := s.checkKey(ctx, key); err != nil {
		return nil, toStatus(err)
	}
	auth.Note(ctx, "action", "create an API key", "name", key.GetName(), "role", auth.Describe(key.GetGrant()))
	err := s.changeKeys(ctx, req.GetRequestId(), &musterv1.ChangeApiKeysCommand{Change: &musterv1.ChangeApiKeysCommand_Create{Create: &musterv1.ApiKey{
		Name: key.GetName(), Grant: key.GetGrant(), Sha256: key.GetSha256(), ExpiresAt: key.GetExpiresAt(), InFiles: key.GetInFiles(),
	}}})
	if err != nil {
		return nil, toStatus(err)
	}
	return &musterv1.CreateApiKeyResponse{}, nil
}

// checkKey checks a new key, and puts the ids of its groups in place of names.
func (s *Service) checkKey(ctx context.Context, key *musterv1.ApiKey) error {
	if err := auth.CheckKeyName(key.GetName()); err != nil {
		return &state.InvalidError{Field: "key.name", Reason: err.Error()}
	}
	if len(key.GetSha256()) != sha256.Size {
		return &state.InvalidError{Field: "key.sha256", Reason: "is not the SHA-256 of a key"}
	}
	if key.ExpiresAt != nil && !key.GetExpiresAt().AsTime().After(s.cfg.Now()) {
		return &state.InvalidError{Field: "key.expires_at", Reason: "is in the past"}
	}
	if err := auth.CheckGrant(key.GetGrant()); err != nil {
		return &state.InvalidError{Field: "key.grant", Reason: err.Error()}
	}
	for i, idOrName := range key.GetGrant().GetGroups() {
		g, err := s.readGroup(ctx, idOrName, i > 0) // the first one brings this server up to date
		if err != nil {
			return err
		}
		key.Grant.Groups[i] = g.ID()
	}
	for _, k := range s.fileKeys() {
		if k.Name == key.GetName() && k.Hash != [sha256.Size]byte(key.GetSha256()) {
			return &state.ExistsError{Field: "API key", Value: k.Name}
		}
	}
	return nil
}

// checkKeysOfEarlier refuses the id of a deleted group for a new one while API keys are for it: they
// may be of another tenant.
func (s *Service) checkKeysOfEarlier(ctx context.Context, group string) error {
	st, err := s.read(ctx, false)
	if err != nil {
		return err
	}
	if _, exists := st.Group(group); exists {
		return nil // a retry, or a collision
	}
	keys := slices.Collect(st.APIKeys())
	for _, k := range s.fileKeys() {
		keys = append(keys, k.Proto())
	}
	for _, k := range keys {
		if state.APIKeyWorks(k, s.cfg.Now()) && slices.Contains(k.GetGrant().GetGroups(), group) {
			return fmt.Errorf("%w: API key %q was created for an earlier group %q and would grant access to the new one: revoke it first, or choose another id", raftstore.ErrRefused, k.GetName(), group)
		}
	}
	return nil
}

// fileKeys returns the keys that stand only in this server's key file.
func (s *Service) fileKeys() []auth.Key {
	if s.cfg.Keys == nil {
		return nil
	}
	st := s.cfg.Store.State()
	return slices.DeleteFunc(s.cfg.Keys.All(), func(k auth.Key) bool { _, known := st.APIKey(k.Hash); return known })
}

// changeKeys commits a change of the API keys.
func (s *Service) changeKeys(ctx context.Context, requestID string, change *musterv1.ChangeApiKeysCommand) error {
	cmd := s.command(ctx, requestID)
	cmd.Command = &musterv1.Command_ChangeApiKeys{ChangeApiKeys: change}
	_, err := s.apply(ctx, cmd)
	return err
}

// KeysUsed records when API keys were last used. Only the hour is kept.
func (s *Service) KeysUsed(ctx context.Context, hashes [][]byte) error {
	return s.changeKeys(ctx, "", &musterv1.ChangeApiKeysCommand{Change: &musterv1.ChangeApiKeysCommand_Used{
		Used: &musterv1.ApiKeysUsedCommand{Sha256: hashes, At: timestamppb.New(s.cfg.Now().Truncate(time.Hour))},
	}})
}

// ListApiKeys implements AccessService.
func (s *Service) ListApiKeys(ctx context.Context, _ *musterv1.ListApiKeysRequest) (*musterv1.ListApiKeysResponse, error) {
	st, err := s.read(ctx, false)
	if err != nil {
		return nil, toStatus(err)
	}
	resp := &musterv1.ListApiKeysResponse{}
	for k := range st.APIKeys() {
		if !k.GetRevoked() {
			k = proto.CloneOf(k)
			k.Sha256 = nil
			resp.Keys = append(resp.Keys, k)
		}
	}
	slices.SortFunc(resp.Keys, func(a, b *musterv1.ApiKey) int {
		return cmp.Or(
			cmp.Compare(a.GetName(), b.GetName()),
			a.GetCreatedAt().AsTime().Compare(b.GetCreatedAt().AsTime()),
			a.GetExpiresAt().AsTime().Compare(b.GetExpiresAt().AsTime()),
		)
	})
	for _, k := range s.fileKeys() {
		resp.FileKeys = append(resp.FileKeys, k.Proto())
	}
	return resp, nil
}

// RevokeApiKey implements AccessService.
func (s *Service) RevokeApiKey(ctx context.Context, req *musterv1.RevokeApiKeyRequest) (*musterv1.RevokeApiKeyResponse, error) {
	if req.GetName() == "" {
		return nil, toStatus(requiredField("name"))
	}
	auth.Note(ctx, "action", "revoke an API key", "name", req.GetName())
	revoke := &musterv1.RevokeApiKeysCommand{Name: req.GetName()}
	for _, k := range s.fileKeys() {
		if k.Name == req.GetName() {
			revoke.InFiles = append(revoke.InFiles, k.Hash[:])
		}
	}
	err := s.changeKeys(ctx, req.GetRequestId(), &musterv1.ChangeApiKeysCommand{Change: &musterv1.ChangeApiKeysCommand_Revoke{Revoke: revoke}})
	if err != nil {
		return nil, toStatus(err)
	}
	return &musterv1.RevokeApiKeyResponse{}, nil
}

// RotateApiKey implements AccessService.
func (s *Service) RotateApiKey(ctx context.Context, req *musterv1.RotateApiKeyRequest) (*musterv1.RotateApiKeyResponse, error) {
	overlap := req.GetOverlap().AsDuration()
	switch {
	case req.GetName() == "":
		return nil, toStatus(requiredField("name"))
	case len(req.GetSha256()) != sha256.Size:
		return nil, toStatus(&state.InvalidError{Field: "sha256", Reason: "is not the SHA-256 of a key"})
	case overlap < 0 || overlap > maxOverlap:
		return nil, toStatus(&state.InvalidError{Field: "overlap", Reason: fmt.Sprintf("is not between 0 and %d days", maxOverlap/(24*time.Hour))})
	}
	st, err := s.read(ctx, false)
	if err != nil {
		return nil, toStatus(err)
	}
	now := s.cfg.Now()
	rotate := &musterv1.RotateApiKeyCommand{Name: req.GetName(), Sha256: req.GetSha256(), OldExpiresAt: timestamppb.New(now.Add(overlap))}
	if overlap == 0 { // each server compares the expiry with its own clock, which may be behind this one
		rotate.OldExpiresAt = timestamppb.New(time.Unix(0, 0))
	}
	var newest *musterv1.ApiKey // an earlier rotation has cut the life of the others short
	for k := range st.APIKeys() {
		if k.GetName() == req.GetName() && state.APIKeyWorks(k, now) && k.GetCreatedAt().AsTime().After(newest.GetCreatedAt().AsTime()) {
			newest = k
		}
	}
	if end := newest.GetExpiresAt(); end != nil { // the successor lives as long as the key was to live
		rotate.NewExpiresAt = timestamppb.New(now.Add(end.AsTime().Sub(newest.GetCreatedAt().AsTime())))
	}
	auth.Note(ctx, "action", "rotate an API key", "name", req.GetName())
	err = s.changeKeys(ctx, req.GetRequestId(), &musterv1.ChangeApiKeysCommand{Change: &musterv1.ChangeApiKeysCommand_Rotate{Rotate: rotate}})
	if err != nil {
		return nil, toStatus(err)
	}
	if st, err = s.read(ctx, false); err != nil {
		return nil, toStatus(err)
	}
	k, _ := st.APIKey([sha256.Size]byte(req.GetSha256()))
	return &musterv1.RotateApiKeyResponse{Key: k}, nil
}

// CanI implements AccessService.
func (s *Service) CanI(ctx context.Context, req *musterv1.CanIRequest) (*musterv1.CanIResponse, error) {
	action, err := auth.ParseAction(req.GetVerb(), req.GetKind())
	if err != nil {
		return nil, toStatus(&state.InvalidError{Field: "verb, kind", Reason: err.Error()})
	}
	var group *musterv1.Group
	var owned error
	if req.GetGroup() != "" {
		g, err := s.readGroup(ctx, req.GetGroup(), true)
		if err != nil {
			return nil, toStatus(err)
		}
		if !action.OfCluster() {
			group = g.Meta()
		}
		if action == (auth.Action{Verb: auth.Delete, Kind: auth.KindGroup}) {
			owned = checkDeleter(ctx, g)
		}
	}
	caller, _ := auth.FromContext(ctx)
	resp := &musterv1.CanIResponse{}
	if resp.Allowed, resp.Why = caller.May(action, group); resp.GetAllowed() && action.Verb != auth.Read && !caller.ForOwner(req.GetOwner()).Allows(action, group) {
		resp.Allowed, resp.Why = false, fmt.Sprintf("%s has no such grant that lists owner %q", caller.Name, req.GetOwner())
	}
	if resp.GetAllowed() && owned != nil {
		resp.Allowed, resp.Why = false, status.Convert(owned).Message()
	}
	return resp, nil
}

// GetIdentityProvider implements AccessService.
func (s *Service) GetIdentityProvider(context.Context, *musterv1.GetIdentityProviderRequest) (*musterv1.GetIdentityProviderResponse, error) {
	if s.cfg.Provider == nil {
		return nil, toStatus(fmt.Errorf("%w: this server has no identity provider: use an API key, or set its oidc_file", raftstore.ErrRefused))
	}
	return s.cfg.Provider(), nil
}

// WhoAmI implements AccessService.
func (s *Service) WhoAmI(ctx context.Context, _ *musterv1.WhoAmIRequest) (*musterv1.WhoAmIResponse, error) {
	caller, _ := auth.FromContext(ctx)
	return &musterv1.WhoAmIResponse{Name: caller.Name, Grants: caller.Grants()}, nil
}

// SignIn implements AccessService.
func (s *Service) SignIn(ctx context.Context, _ *musterv1.SignInRequest) (*musterv1.SignInResponse, error) {
	caller, _ := auth.FromContext(ctx)
	auth.Note(ctx, "action", "sign in", "as", auth.Describe(caller.Grants()...))
	return &musterv1.SignInResponse{Name: caller.Name, Grants: caller.Grants()}, nil
}
