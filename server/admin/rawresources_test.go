package admin

import (
	"crypto/sha256"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
)

func rawCluster(id, fields string) string {
	return `xds_resources: [{id: ` + id + fields + `, resource: {"@type": type.googleapis.com/envoy.config.cluster.v3.Cluster, name: ` + id + `}}]`
}

func (h *harness) setQuota(q *musterv1.Quota) {
	h.t.Helper()
	if _, err := musterv1.NewAccessServiceClient(h.conn).SetQuota(h.as(adminKey), &musterv1.SetQuotaRequest{Group: "g", Quota: q}); err != nil {
		h.t.Fatal(err)
	}
}

func TestRawResources_AreDeniedUntilAllowed(t *testing.T) {
	allow, deny, other := &musterv1.Quota{DenyXdsResources: new(false)}, &musterv1.Quota{DenyXdsResources: new(true)}, &musterv1.Quota{Objects: new(uint64(0))}
	const plain = "consumers: [{username: ann}]"
	for name, c := range map[string]struct {
		stored  string
		quotas  []*musterv1.Quota
		allowed bool
	}{
		"a new group":                 {plain, nil, false},
		"allowed":                     {plain, []*musterv1.Quota{allow}, true},
		"allowed, then another limit": {plain, []*musterv1.Quota{allow, other}, true},
		"denied again":                {plain, []*musterv1.Quota{allow, deny}, false},
		"the group has some":          {rawCluster("old", ""), nil, true},
		"it has some, and is denied":  {rawCluster("old", ""), []*musterv1.Quota{deny}, false},
		"only an owner has some":      {rawCluster("old", ", labels: {muster/owner: platform}"), nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			h := history(t, c.stored)
			for _, q := range c.quotas {
				h.setQuota(q)
			}
			_, err := h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", Changes: changesOf(t, rawCluster("new", ""))})
			if !c.allowed {
				wantCode(t, err, codes.ResourceExhausted, ReasonQuotaExceeded)
			} else if err != nil {
				t.Error(err)
			}
		})
	}
}

func TestRawResources_NeedARuleOfTheirOwn(t *testing.T) {
	for kind, want := range map[string]codes.Code{auth.KindAny: codes.PermissionDenied, "xds_resource": codes.OK} {
		h := history(t, rawCluster("old", ""), "-xds_resource/old")
		h.setQuota(&musterv1.Quota{DenyXdsResources: new(false)})
		grant := &musterv1.Grant{Role: musterv1.Role_ROLE_VIEWER, Groups: []string{"g"}, Rules: []*musterv1.Rule{
			{Verb: auth.Write, Kind: auth.KindAny}, {Verb: auth.Delete, Kind: auth.KindAny}, {Verb: auth.Write, Kind: kind},
		}}
		hash := sha256.Sum256([]byte("ci-key"))
		h.apply("ann", &musterv1.Command{Command: &musterv1.Command_ChangeApiKeys{ChangeApiKeys: &musterv1.ChangeApiKeysCommand{
			Change: &musterv1.ChangeApiKeysCommand_Create{Create: &musterv1.ApiKey{Name: "ci", Sha256: hash[:], Grant: grant}},
		}}})
		_, commit := h.admin.Commit(h.as("ci-key"), &musterv1.CommitRequest{Group: "g", DryRun: true, Changes: changesOf(t, rawCluster("new", ""))})
		_, rollback := h.admin.Rollback(h.as("ci-key"), &musterv1.RollbackRequest{Group: "g", DryRun: true, ToRevision: 1})
		_, revert := musterv1.NewRevertServiceClient(h.conn).Revert(h.as("ci-key"), &musterv1.RevertRequest{Group: "g", Revision: 2})
		for _, err := range []error{commit, rollback, revert} {
			if status.Code(err) != want {
				t.Errorf("with write:%s: got %v, want %s", kind, err, want)
			}
		}
	}
}
