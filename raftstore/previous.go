package raftstore

import (
	"context"
	"slices"

	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

const _ = uint(8 - release.Current)

// previousType returns the type that 0.7 gives a command, or 0 if the command is not set. 0.7 computes the type again when it
// reads an entry, and skips the entry if the stored type differs.
func previousType(cmd *musterv1.Command) uint16 {
	if n := firstRelease(cmd); n > 2 {
		return typeOfRelease(n)
	}
	switch cmd.GetCommand().(type) {
	case *musterv1.Command_CreateGroup:
		return typeCreateGroup
	case *musterv1.Command_UpdateGroup:
		return typeUpdateGroup
	case *musterv1.Command_DeleteGroup:
		return typeDeleteGroup
	case *musterv1.Command_Commit:
		return typeCommit
	case *musterv1.Command_RaiseEpoch:
		return typeRaiseEpoch
	case *musterv1.Command_ChangeGroup:
		if slices.Contains(cmd.GetChangeGroup().GetFields(), state.FieldManagedBy) {
			return typeClaimGroup
		}
		return typeChangeGroup
	case *musterv1.Command_ChangeApiKeys:
		return typeChangeAPIKeys
	case *musterv1.Command_ChangeJoining:
		return typeChangeJoining
	case *musterv1.Command_RevokeCertificates:
		return typeRevokeCertificates
	case *musterv1.Command_AddAudit:
		return typeAddAudit
	case *musterv1.Command_SetQuota:
		return typeSetQuota
	}
	return 0
}

// firstRelease returns the first release from 0.3 on that knows a command, or else a lower number.
func firstRelease(cmd *musterv1.Command) release.Number {
	created, commit, change, quota := cmd.GetCreateGroup(), cmd.GetCommit(), cmd.GetChangeGroup(), cmd.GetSetQuota().GetQuota()
	n := max(optOutRelease(commit), release.Number(created.GetLevel()), release.Number(commit.GetLevel()))
	for _, use := range []struct {
		since release.Number
		used  bool
	}{
		{3, commit.GetLevel() != 0},
		{4, created.GetMinDataPlanes() > 0 || slices.Contains(change.GetFields(), state.FieldMinDataPlanes)},
		{4, created.GetRollout() != "" || commit.GetRollout() != nil || slices.Contains(change.GetFields(), state.FieldRollout)},
		{4, len(commit.GetDeletedSecrets()) > 0},
		{4, change.GetExpectedUpdatedAt() != nil},
		{4, cmd.GetChangeJoining().GetAuthority().GetVersion() != 0},
		{4, cmd.GetReadmit() != nil},
		{4, quota != nil && (quota.CompiledBytes != nil || quota.DenyXdsResources != nil)},
		{5, created.GetNotifications() != nil || slices.ContainsFunc(change.GetFields(), state.IsNotificationField)},
		{6, quota != nil && quota.DenyCode != nil},
		{6, len(commit.GetRollbackOverrides())+len(commit.GetRollbackKeeps()) > 0},
		{6, len(cmd.GetChangeApiKeys().GetCreate().GetGrant().GetOwners()) > 0},
		{6, created.GetTemplate() != "" || len(cmd.GetTemplateCopies()) > 0},
		{6, cmd.GetChangeAcme() != nil},
		{6, cmd.GetClusterId() != ""},
		{7, commit.GetRollout().GetPlan().GetPassIdle() || commit.GetRollout().GetIdle()},
	} {
		if use.used {
			n = max(n, use.since)
		}
	}
	return min(n, release.Previous)
}

// forwardingRestore tells a leader of 0.7 that all servers know how a restore merges keys and tokens.
func forwardingRestore(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "muster-servers-level-4", "true")
}
