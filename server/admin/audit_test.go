package admin

import (
	"crypto/sha256"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestListAuditRecords_WhoSeesWhat(t *testing.T) {
	h := newHarness(t)
	created := time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)
	for _, id := range []string{"shop", "pay"} {
		h.store.commit(&musterv1.Command{Time: timestamppb.New(created), Command: &musterv1.Command_CreateGroup{
			CreateGroup: &musterv1.Group{Id: id, Name: "The " + id, Labels: map[string]string{"team": id}},
		}})
	}
	var records []*musterv1.AuditRecord
	for i, r := range []struct{ author, group string }{
		{"earlier", "shop"}, {"ann", ""}, {"ann", "shop"}, {"ann", "pay"}, {"ann", "gone"},
	} {
		records = append(records, &musterv1.AuditRecord{
			At: timestamppb.New(created.Add(time.Duration(i-1) * time.Hour)), Author: r.author, Action: "commit", Group: r.group, Result: "ok",
		})
	}
	for i := range records { // in two batches
		if i != 2 && i != len(records)-1 {
			continue
		}
		from := map[int]int{2: 0, len(records) - 1: 3}[i]
		data, err := proto.Marshal(&musterv1.AuditRecords{Records: records[from : i+1]})
		if err != nil {
			t.Fatal(err)
		}
		h.store.commit(&musterv1.Command{Command: &musterv1.Command_AddAudit{AddAudit: &musterv1.AuditBatch{Id: []byte{byte(i)}, Records: data}}})
	}
	for name, g := range map[string]*musterv1.Grant{
		"of shop":       {Role: musterv1.Role_ROLE_ADMIN, Groups: []string{"shop"}},
		"of gone":       {Role: musterv1.Role_ROLE_VIEWER, Groups: []string{"gone"}},
		"by label":      {Role: musterv1.Role_ROLE_VIEWER, Labels: map[string]string{"team": "pay"}},
		"viewer of all": {Role: musterv1.Role_ROLE_VIEWER, AllGroups: true},
	} {
		hash := sha256.Sum256([]byte(name))
		h.store.commit(&musterv1.Command{Command: &musterv1.Command_ChangeApiKeys{ChangeApiKeys: &musterv1.ChangeApiKeysCommand{
			Change: &musterv1.ChangeApiKeysCommand_Create{Create: &musterv1.ApiKey{Name: name, Sha256: hash[:], Grant: g}},
		}}})
	}
	for _, c := range []struct {
		key  string
		req  *musterv1.ListAuditRecordsRequest
		want string
	}{
		{adminKey, &musterv1.ListAuditRecordsRequest{}, "earlier/shop ann/ ann/shop ann/pay ann/gone"},
		{viewerKey, &musterv1.ListAuditRecordsRequest{}, "earlier/shop ann/shop ann/pay ann/gone"},
		{"viewer of all", &musterv1.ListAuditRecordsRequest{}, "earlier/shop ann/shop ann/pay ann/gone"},
		{"of shop", &musterv1.ListAuditRecordsRequest{}, "ann/shop"},
		{"of gone", &musterv1.ListAuditRecordsRequest{}, "ann/gone"},
		{"by label", &musterv1.ListAuditRecordsRequest{}, "ann/pay"},
		{"by label", &musterv1.ListAuditRecordsRequest{Groups: []string{"shop"}}, ""},
		{adminKey, &musterv1.ListAuditRecordsRequest{Groups: []string{"The shop", "gone"}}, "earlier/shop ann/shop ann/gone"},
		{adminKey, &musterv1.ListAuditRecordsRequest{Authors: []string{"earlier"}}, "earlier/shop"},
		{adminKey, &musterv1.ListAuditRecordsRequest{Results: []string{"refused"}}, ""},
		{adminKey, &musterv1.ListAuditRecordsRequest{Since: timestamppb.New(created.Add(time.Hour))}, "ann/shop ann/pay ann/gone"},
		{adminKey, &musterv1.ListAuditRecordsRequest{Limit: 3}, "ann/shop ann/pay ann/gone and more"},
		{adminKey, &musterv1.ListAuditRecordsRequest{Limit: 5}, "earlier/shop ann/ ann/shop ann/pay ann/gone"},
		{adminKey, &musterv1.ListAuditRecordsRequest{After: 1}, "ann/pay ann/gone"},
		{adminKey, &musterv1.ListAuditRecordsRequest{After: 2}, ""},
	} {
		resp, err := musterv1.NewAccessServiceClient(h.conn).ListAuditRecords(h.as(c.key), c.req)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, r := range resp.GetRecords() {
			got = append(got, r.GetAuthor()+"/"+r.GetGroup())
		}
		if resp.GetMore() {
			got = append(got, "and more")
		}
		if strings.Join(got, " ") != c.want || resp.GetPosition() != 2 {
			t.Errorf("%s with %v: %q up to %d, want %q", c.key, c.req, got, resp.GetPosition(), c.want)
		}
	}
}

func TestListAuditRecords_OfAGroupCreatedAfterAFastToken(t *testing.T) {
	h, now := newHarness(t), time.Now()
	h.store.commit(&musterv1.Command{Time: timestamppb.New(now.Add(2 * time.Hour)), Command: &musterv1.Command_ChangeJoining{
		ChangeJoining: &musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_CreateToken{
			CreateToken: &musterv1.JoinToken{Sha256: make([]byte, sha256.Size), ExpiresAt: timestamppb.New(now.Add(3 * time.Hour))},
		}},
	}})
	create, _, _ := h.store.State().Order(&musterv1.Command{Time: timestamppb.New(now), Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "shop"}}})
	h.store.commit(create)
	data, err := proto.Marshal(&musterv1.AuditRecords{Records: []*musterv1.AuditRecord{
		{At: timestamppb.New(now.Add(-time.Minute)), Author: "earlier", Group: "shop"},
		{At: timestamppb.New(now.Add(time.Minute)), Author: "ann", Group: "shop"},
	}})
	if err != nil {
		t.Fatal(err)
	}
	h.store.commit(&musterv1.Command{Command: &musterv1.Command_AddAudit{AddAudit: &musterv1.AuditBatch{Id: []byte{1}, Records: data}}})
	hash := sha256.Sum256([]byte("of shop"))
	h.store.commit(&musterv1.Command{Command: &musterv1.Command_ChangeApiKeys{ChangeApiKeys: &musterv1.ChangeApiKeysCommand{
		Change: &musterv1.ChangeApiKeysCommand_Create{Create: &musterv1.ApiKey{
			Name: "shop", Sha256: hash[:], Grant: &musterv1.Grant{Role: musterv1.Role_ROLE_ADMIN, Groups: []string{"shop"}},
		}},
	}}})
	resp, err := musterv1.NewAccessServiceClient(h.conn).ListAuditRecords(h.as("of shop"), &musterv1.ListAuditRecordsRequest{})
	if records := resp.GetRecords(); err != nil || len(records) != 1 || records[0].GetAuthor() != "ann" {
		t.Errorf("got %v, %v", records, err)
	}
}
