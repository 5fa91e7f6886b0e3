package admin

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/testcert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestCheckText_LocatesProblems(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	const valid = "routes:\n  - id: r\n    service_id: s\n    uris: [/a]\n"
	for _, c := range []struct {
		name, text string
		reported   []*musterv1.TextProblem
		changes    int
		want       []string
	}{
		{name: "valid", text: valid, changes: 1},
		{name: "unknown field", text: valid + "    prority: 1\n", want: []string{"5:5"}},
		{name: "unknown plugin", text: valid + "    plugins:\n      corz: {}\n", want: []string{"6:13"}},
		{name: "reported by a dry run", text: valid, changes: 1, want: []string{"3:17", "0:0", "0:0"}, reported: []*musterv1.TextProblem{
			{Field: "route/other.uris", Message: "of another object"},
			{Field: "changes[7].put.route.uris", Message: "of no change"},
			{Field: "changes[0].put.route.service_id", Message: "does not exist"},
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			resp, err := h.svc.CheckText(t.Context(), &musterv1.CheckTextRequest{Group: "g", Text: c.text, Reported: c.reported})
			var got []string
			for _, p := range resp.GetProblems() {
				got = append(got, fmt.Sprintf("%d:%d", p.GetLine(), p.GetColumn()))
			}
			if err != nil || len(resp.GetChanges()) != c.changes || !slices.Equal(got, c.want) {
				t.Errorf("got %v, %v; want %d changes and problems at %v", resp, err, c.changes, c.want)
			}
		})
	}
	_, err := h.svc.CheckText(t.Context(), &musterv1.CheckTextRequest{Group: "g", Text: strings.Repeat("#", maxCheckedText+1)})
	wantCode(t, err, codes.InvalidArgument, ReasonInvalid)
}

func TestObjectText_KeepsSecretsThroughAnEdit(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	changesOf := func(text string) []*musterv1.Change {
		t.Helper()
		resp, err := h.svc.CheckText(t.Context(), &musterv1.CheckTextRequest{Group: "g", Text: text})
		if err != nil || len(resp.GetProblems()) > 0 {
			t.Fatalf("%s: %v, %v", text, resp, err)
		}
		return resp.GetChanges()
	}
	fieldsOf := func(text string) []*musterv1.FieldChange {
		t.Helper()
		dry, err := h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", Changes: changesOf(text), DryRun: true})
		if err != nil {
			t.Fatal(err)
		}
		resp, err := h.svc.DescribeChanges(t.Context(), &musterv1.DescribeChangesRequest{Group: "g", Changes: dry.GetChanges()})
		if err != nil || strings.Contains(resp.String(), "s3cret") {
			t.Fatalf("%v, %v", resp, err)
		}
		return resp.GetDescriptions()[0].GetFields()
	}
	h.commit(changesOf("consumers: [{username: ann, description: old, plugins: {key-auth: {key: s3cret}}}]")...)
	got, err := h.svc.GetObjectText(t.Context(), &musterv1.GetObjectTextRequest{Group: "g", Key: &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_CONSUMER, Id: "ann"}})
	if err != nil || strings.Contains(got.GetText(), "s3cret") || got.GetRevision() != 1 || got.GetAuthor() != "ed" {
		t.Fatalf("%v, %v", got, err)
	}
	fields := fieldsOf(strings.Replace(got.GetText(), "old", "new", 1))
	if len(fields) != 1 || !proto.Equal(fields[0], &musterv1.FieldChange{Path: "desc", Before: `"old"`, After: `"new"`}) {
		t.Errorf("a new description changes %v", fields)
	}
	if fields := fieldsOf(strings.Replace(got.GetText(), "***", "other-s3cret", 1)); len(fields) != 1 || fields[0].GetPath() != "plugins.key-auth.key" {
		t.Errorf("a new key changes %v", fields)
	}
}

func TestDescribeChanges_SummarizesCertificates(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	ssl := func(cert string, more ...string) *musterv1.Resource {
		return &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: "s", Cert: cert, Certs: more}}}
	}
	root, old, renewed := testcert.New(t, time.Hour, "root"), testcert.New(t, time.Hour, "old", "a.test"), testcert.New(t, 48*time.Hour, "new", "a.test", "*.b.test")
	resp, err := h.svc.DescribeChanges(t.Context(), &musterv1.DescribeChangesRequest{Group: "g", Changes: []*musterv1.ResourceChange{
		{Before: ssl(old.Cert), After: ssl(renewed.Cert+root.Cert, old.Cert)},
		{After: ssl("$secret://vault/a/cert")},
	}})
	if err != nil {
		t.Fatal(err)
	}
	describe := func(leaves []*musterv1.CertificateSummary) (texts []string) {
		for _, leaf := range leaves {
			left := time.Until(leaf.GetExpiresAt().AsTime()).Round(time.Hour)
			texts = append(texts, fmt.Sprint(leaf.GetNames(), " ", leaf.GetIssuer(), " ", leaf.GetAlgorithm(), " ", left))
		}
		return texts
	}
	replaced, referred := resp.GetDescriptions()[0], resp.GetDescriptions()[1]
	if got, want := describe(replaced.GetCertificatesBefore()), []string{"[a.test] old ECDSA 1h0m0s"}; !slices.Equal(got, want) {
		t.Errorf("before: %q, want %q", got, want)
	}
	if got, want := describe(replaced.GetCertificatesAfter()), []string{"[a.test *.b.test] new ECDSA 48h0m0s", "[a.test] old ECDSA 1h0m0s"}; !slices.Equal(got, want) {
		t.Errorf("after: %q, want %q", got, want)
	}
	if got := referred.GetCertificatesAfter(); got != nil {
		t.Errorf("a reference is described as %v", got)
	}
}

func TestGetObjectText_BoundsReferrers(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	changes := []*musterv1.Change{put(serviceOf("s", "10.0.0.1"))}
	for i := range 25 {
		changes = append(changes, put(routeOf(fmt.Sprint("r", i), "s", fmt.Sprint("/", i))))
	}
	h.commit(changes...)
	got, err := h.svc.GetObjectText(t.Context(), &musterv1.GetObjectTextRequest{Group: "g", Key: &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_SERVICE, Id: "s"}})
	if err != nil || got.GetReferrerCount() != 25 || len(got.GetReferrers()) != 20 {
		t.Errorf("%v, %v", got, err)
	}
}

func TestUpdateGroup_ExpectedUpdatedAtPreventsALostUpdate(t *testing.T) {
	h := newHarness(t)
	read := h.group("g")
	update := func(description string) error {
		h.ahead.Add(1e6)
		_, err := h.admin.UpdateGroup(h.as(adminKey), &musterv1.UpdateGroupRequest{
			Group: &musterv1.Group{Id: "g", Description: description}, UpdateMask: []string{"description"}, ExpectedUpdatedAt: read.GetUpdatedAt(),
		})
		return err
	}
	h.commit(put(serviceOf("s", "10.0.0.1"))) // not a change of the settings
	if err := update("first"); err != nil {
		t.Fatal(err)
	}
	wantCode(t, update("second"), codes.Aborted, ReasonRevisionConflict)
	if g, _ := h.store.State().Group("g"); g.Meta().GetDescription() != "first" {
		t.Errorf("description = %q", g.Meta().GetDescription())
	}
}

func TestCheckText_BoundsWhatAliasesExpandTo(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	for copies, want := range map[int]string{100: "more than 4 MiB", 2000: "more than 64 MiB"} {
		text := fmt.Appendf(nil, "consumers:\n  - {username: first, desc: &a %s}\n", strings.Repeat("x", 60_000))
		for i := range copies {
			text = fmt.Appendf(text, "  - {username: u%d, desc: *a}\n", i)
		}
		resp, err := h.svc.CheckText(t.Context(), &musterv1.CheckTextRequest{Group: "g", Text: string(text)})
		if got := fmt.Sprint(resp.GetProblems(), err); len(resp.GetChanges()) > 0 || !strings.Contains(got, want) {
			t.Errorf("%d copies: %d changes, %.200s", copies, len(resp.GetChanges()), got)
		}
	}
}
