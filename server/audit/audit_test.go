package audit

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
)

// fakeStore is the state machine without a log.
type fakeStore struct {
	st   *state.State
	fail error // of Apply, after it applied the command
}

func (f *fakeStore) Apply(_ context.Context, cmd *musterv1.Command) (state.Result, error) {
	next, res := f.st.Apply(cmd)
	f.st = next
	return res, f.fail
}

func (f *fakeStore) State() *state.State { return f.st }

// records returns the records in the state, the oldest first, a line each.
func (f *fakeStore) records(t *testing.T) (lines []string) {
	t.Helper()
	for b := range f.st.Audit() {
		all := &musterv1.AuditRecords{}
		if err := proto.Unmarshal(b.GetRecords(), all); err != nil {
			t.Fatal(err)
		}
		var batch []string
		for _, r := range all.GetRecords() {
			batch = append(batch, strings.Join(strings.Fields(fmt.Sprint(r.GetAuthor(), " ", r.GetAddress(), " ", r.GetAction(), " ", r.GetGroup(), " ", r.GetResult(), " ", r.GetTimes(), " ", r.GetDetail())), " "))
		}
		lines = append(batch, lines...)
	}
	return lines
}

type harness struct {
	*Log
	store *fakeStore
	now   time.Time
}

func newHarness(t *testing.T, file string) *harness {
	t.Helper()
	h := &harness{store: &fakeStore{st: state.New()}, now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}
	var err error
	h.Log, err = New(Config{ServerID: "srv-1", Store: h.store, File: file, Now: func() time.Time { return h.now }, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return h
}

func from(t *testing.T, ip string) context.Context {
	return peer.NewContext(t.Context(), &peer.Peer{Addr: &net.TCPAddr{IP: net.ParseIP(ip), Port: 4711}})
}

func calls(name, method, group string) auth.Record {
	return auth.Record{Call: auth.Call{Caller: auth.Identity{Name: name}, Method: "/muster.v1." + method, Group: group}}
}

func refused(r auth.Record, why string) auth.Record {
	r.Refusal, r.Code = why, codes.PermissionDenied
	return r
}

func wantLines(t *testing.T, got []string, want ...string) {
	t.Helper()
	if strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestLog_RecordsTheRolesOfALoginAfterAnotherCall(t *testing.T) {
	h := newHarness(t, "")
	login := calls("ann", "AccessService/SignIn", "")
	login.Notes = []any{"action", "sign in", "as", "viewer"}
	for range 2 {
		h.Add(from(t, "10.0.0.1"), calls("ann", "AdminService/GetServerInfo", ""))
		h.Add(from(t, "10.0.0.1"), login)
	}
	h.Write(t.Context())
	wantLines(t, h.store.records(t), "ann 10.0.0.1 sign-in ok 0", "ann 10.0.0.1 sign-in ok 0 as viewer")
}

func TestLog_WhatIsRecorded(t *testing.T) {
	file := filepath.Join(t.TempDir(), "audit.jsonl")
	h := newHarness(t, file)
	read := calls("ann", "AdminService/GetGroup", "g")
	h.Add(from(t, "10.0.0.1"), read)
	h.Add(from(t, "10.0.0.1"), read)
	commit := calls("ann", "AdminService/Commit", "g")
	commit.Change = &auth.Change{Group: "g", Revision: 3, Objects: "deleted route/r"}
	h.Add(from(t, "10.0.0.1"), commit)
	commit.Code = codes.Aborted
	h.Add(from(t, "10.0.0.1"), commit)
	reveal := calls("ann", "AdminService/GetResource", "g")
	reveal.Reveals, reveal.Notes = true, []any{"action", "reveal secrets", "objects", "ssl/a"}
	h.Add(from(t, "10.0.0.1"), reveal)
	h.Add(from(t, "10.0.0.1"), refused(reveal, "may not"))
	h.Add(from(t, "10.0.0.2"), auth.Record{Call: auth.Call{Method: "/muster.v1.AdminService/GetGroup", Group: "anything"}, Code: codes.Unauthenticated, Refusal: "no API key"})
	h.Write(t.Context())
	h.now = h.now.Add(signInInterval)
	h.Add(from(t, "10.0.0.1"), read)
	h.Write(t.Context())
	wantLines(t, h.store.records(t),
		"ann 10.0.0.1 sign-in ok 0",
		"ann 10.0.0.1 commit g ok 0 deleted route/r",
		"ann 10.0.0.1 commit g failed 0 Aborted deleted route/r",
		"ann 10.0.0.1 reveal g ok 0 objects ssl/a",
		"ann 10.0.0.1 reveal g refused 0 may not",
		"10.0.0.2 sign-in refused 0 no API key",
		"ann 10.0.0.1 sign-in ok 0",
	)
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	if want := `{"at":"2026-01-01T00:00:00Z","author":"ann","address":"10.0.0.1","action":"commit","group":"g","revision":3,"result":"ok","detail":"deleted route/r","server":"srv-1"}`; len(lines) != 7 || lines[1] != want {
		t.Errorf("%d lines in the file, the second is\n%s\nwant\n%s", len(lines), lines[1], want)
	}
}

func TestLog_StrangersCannotFillIt(t *testing.T) {
	h := newHarness(t, "")
	wrong := auth.Record{Code: codes.Unauthenticated, Refusal: "the API key is not valid"}
	for range 1000 {
		h.Add(from(t, "10.0.0.1"), wrong)
	}
	for i := range 1000 { // one host may use all of these
		h.Add(from(t, fmt.Sprintf("2001:db8::%x", i+1)), wrong)
	}
	h.Write(t.Context())
	wantLines(t, h.store.records(t),
		"10.0.0.1 sign-in refused 0 the API key is not valid",
		"2001:db8::1 sign-in refused 0 the API key is not valid",
	)
	for i := range 1000 {
		h.Add(from(t, fmt.Sprintf("10.0.%d.%d", 1+i/250, i%250)), wrong)
	}
	for i := range 3 { // strangers do not hide what callers with a key try
		h.Add(from(t, "10.0.0.9"), refused(calls("vi", "AdminService/DeleteGroup", fmt.Sprint("g", i/2)), "may not"))
	}
	h.now = h.now.Add(sumInterval)
	h.Write(t.Context())
	records := h.store.records(t)
	if len(records) > 2*maxKinds+10 {
		t.Errorf("%d records", len(records))
	}
	all := strings.Join(records, "\n")
	for _, want := range []string{
		"10.0.0.1 sign-in refused 999 the", "other-calls refused 901 too many", "vi 10.0.0.9 delete-group g0 refused 0 may not",
		"vi 10.0.0.9 delete-group g0 refused 1 may not", "vi 10.0.0.9 delete-group g1 refused 0 may not",
	} {
		if !strings.Contains(all, want) {
			t.Errorf("no %q in\n%s", want, all)
		}
	}
}

func TestLog_WaitsForTheClusterAndCountsWhatItLoses(t *testing.T) {
	h := newHarness(t, "")
	change := calls("ann", "AdminService/Commit", "g")
	change.Change = &auth.Change{Group: "g", Revision: 1}
	h.store.fail = errors.New("the outcome is unknown")
	h.Add(from(t, "10.0.0.1"), change)
	h.Write(t.Context())
	for range 3 * maxWaiting {
		h.Add(from(t, "10.0.0.1"), change)
	}
	h.Write(t.Context())
	h.store.fail = nil
	h.Write(t.Context()) // the first batch again, which the state has
	h.Write(t.Context()) // the ones that waited
	h.Write(t.Context()) // nothing
	records := h.store.records(t)
	if n := len(records); n != 2+maxWaiting+1 || !strings.Contains(records[n-1], "lost-records failed") {
		t.Errorf("%d records, the last is %s", n, records[n-1])
	}
}

func TestNew_FileThatCannotBeWritten(t *testing.T) {
	_, err := New(Config{File: filepath.Join(t.TempDir(), "missing", "audit.jsonl"), Now: time.Now})
	if err == nil || !strings.Contains(err.Error(), "audit file: open ") {
		t.Error(err)
	}
}

func TestLog_AFloodLeavesRoomForOthers(t *testing.T) {
	h := newHarness(t, "")
	add := func(author, group, refusal string) {
		call := calls(author, "AdminService/Commit", group)
		call.Change, call.Refusal = &auth.Change{Group: group}, refusal
		h.Add(from(t, "10.0.0.1"), call)
	}
	for i := range 2 * maxKinds {
		add("eve", fmt.Sprint("g", i), "may not")
	}
	for range 2 * maxWaiting {
		add("eve", "shop", "")
	}
	add("bob", "bank", "")
	add("bob", "bank", "may not")
	h.Write(t.Context())
	all := strings.Join(h.store.records(t), "\n")
	for _, want := range []string{"bob 10.0.0.1 commit bank ok", "bob 10.0.0.1 commit bank refused"} {
		if !strings.Contains(all, want) {
			t.Errorf("no record %q", want)
		}
	}
}

func TestLog_RoutineChangesAreSummarized(t *testing.T) {
	h := newHarness(t, "")
	for i := range 50 {
		commit := calls("controller", "AdminService/Commit", "g")
		commit.Change = &auth.Change{Group: "g", Objects: fmt.Sprint("updated upstream/", i), Routine: i != 20}
		h.Add(t.Context(), commit)
	}
	h.now = h.now.Add(sumInterval)
	h.Write(t.Context())
	wantLines(t, h.store.records(t),
		"controller commit g ok 0 updated upstream/0",
		"controller commit g ok 0 updated upstream/20",
		"controller commit g ok 48 updated upstream/49",
	)
}
