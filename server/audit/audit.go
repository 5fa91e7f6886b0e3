package audit

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
)

const (
	// writeInterval is how often records are written.
	writeInterval = time.Second
	// lastWrite bounds the write at the end.
	lastWrite = time.Second
	// maxWaiting bounds the records that wait for the log; newer ones are counted and lost,
	// except for some of each owner.
	maxWaiting = 10_000
	// maxDetail and maxGroup bound the texts of a record, in bytes.
	maxDetail, maxGroup = 1024, state.MaxGroupName
	// A sign-in is recorded once in signInInterval for each key and address, of which maxSignIns
	// are remembered.
	signInInterval = 24 * time.Hour
	maxSignIns     = 10_000
	// loginInterval is the same for calls of SignIn, with which any viewer could fill the records.
	loginInterval = time.Minute
)

// Store is the replicated store.
type Store interface {
	Apply(ctx context.Context, cmd *musterv1.Command) (state.Result, error)
	State() *state.State
}

// Config configures a Log. The files and OTLP are optional.
type Config struct {
	// ServerID is in each record.
	ServerID string
	Store    Store
	// File gets each record as a line of JSON. It is opened for each write, so it can be rotated.
	File string
	// OTLP is the URL of a collector that gets each record, by OTLP over HTTP, with the headers of
	// OTLPHeadersFile: a line `Name: value` for each.
	OTLP, OTLPHeadersFile string

	Now    func() time.Time
	Logger *slog.Logger
}

// Log collects records. Its methods may be called concurrently.
type Log struct {
	cfg     Config
	export  *exporter // nil without a collector
	signIns *lru.Cache[signIn, lastSignIn]

	mu      sync.Mutex
	fresh   queue
	lost    uint32 // records for which there was no room
	repeats repeats

	writing sync.Mutex // guards the rest
	waiting queue
	batch   *musterv1.AuditBatch // proposed, with an outcome that is not known; nil if there is none
	failing bool
}

type signIn struct {
	name    string
	address netip.Addr
}

type lastSignIn struct {
	at time.Time
	// login: it was a call of SignIn, whose record has the caller's roles. Clients make other calls before that one.
	login bool
}

// New returns a Log. It fails if the file cannot be written.
func New(cfg Config) (*Log, error) {
	l := &Log{cfg: cfg, repeats: newRepeats(cfg.Now())}
	l.signIns, _ = lru.New[signIn, lastSignIn](maxSignIns) // fails only for a size below 1
	if cfg.OTLP != "" {
		var err error
		if l.export, err = newExporter(cfg); err != nil {
			return nil, err
		}
	}
	return l, l.appendToFile(nil)
}

// Add adds what is worth a record of a call that has ended: sign-ins, changes, what its handler noted,
// and refusals.
func (l *Log) Add(ctx context.Context, call auth.Record) {
	now, from := l.cfg.Now(), addressOf(ctx)
	record := func(action, result, detail string) *musterv1.AuditRecord {
		return &musterv1.AuditRecord{
			At: timestamppb.New(now), Author: call.Caller.Name, Address: textOf(from), Action: action, Result: result,
			Detail: cut(detail, maxDetail), Server: l.cfg.ServerID,
		}
	}
	if call.Caller.Name == "" {
		if call.Refusal != "" {
			l.add(record(auth.ActionSignIn, auth.ResultRefused, call.Refusal), false)
		}
		return
	}
	by := signIn{call.Caller.Name, from}
	last, known := l.signIns.Get(by)
	switch {
	case !from.IsValid(): // the server itself
	case call.Method != musterv1.AccessService_SignIn_FullMethodName:
		if !known || now.Sub(last.at) >= signInInterval {
			l.signIns.Add(by, lastSignIn{at: now})
			l.add(record(auth.ActionSignIn, auth.ResultOK, ""), false)
		}
	case call.Refusal == "":
		if last.login && now.Sub(last.at) < loginInterval {
			return
		}
		l.signIns.Add(by, lastSignIn{at: now, login: true})
	}
	if call.Refusal == "" && len(call.Notes) == 0 && call.Change == nil {
		return
	}
	r := record(auth.ActionOf(call.Method), auth.ResultOK, "")
	r.Group = l.groupID(call.Group)
	var ids, names string
	if c := call.Change; c != nil && call.Refusal == "" {
		r.Group, r.Revision, ids, names = cut(c.Group, maxGroup), c.Revision, c.Objects, cmp.Or(c.NamedObjects, c.Objects)
	} else if len(call.Notes) > 0 {
		ids = cut(inWords(call.Notes), maxDetail)
		names = ids
		if g, found := l.cfg.Store.State().Group(call.Group); found {
			names = display.Namer(g.DisplayName).In(ids)
		}
	}
	if call.Reveals {
		r.Action = auth.ActionReveal
	}
	switch {
	case call.Refusal != "":
		r.Result, ids, names = auth.ResultRefused, call.Refusal, call.Refusal
		meta := &musterv1.Group{Id: r.GetGroup()}
		if g, found := l.cfg.Store.State().Group(call.Group); found {
			meta = g.Meta()
		}
		r.Outsider = call.Group != "" && !call.Caller.Sees(meta)
	case call.Code != codes.OK:
		code := call.Code.String() + " "
		r.Result, ids, names = auth.ResultFailed, strings.TrimSpace(code+ids), strings.TrimSpace(code+names)
	}
	if r.Detail = cut(ids, maxDetail); names != ids {
		r.DisplayDetail = cut(names, maxDetail)
	}
	l.add(r, call.Change != nil && call.Change.Routine)
}

func (l *Log) groupID(idOrName string) string {
	if g, found := l.cfg.Store.State().Group(idOrName); found {
		return g.ID()
	}
	return cut(idOrName, maxGroup)
}

// inWords returns what was noted beside the action: `id b, force true`.
func inWords(notes []any) string {
	var parts []string
	for i := 0; i+1 < len(notes); i += 2 {
		if notes[i] != "action" {
			parts = append(parts, fmt.Sprint(notes[i], " ", notes[i+1]))
		}
	}
	return strings.Join(parts, ", ")
}

// add keeps a record. Repetitions of a routine change, or of a call that did not succeed, are only counted.
func (l *Log) add(r *musterv1.AuditRecord, routine bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if routine || r.GetResult() != auth.ResultOK {
		if r = l.repeats.first(r); r == nil {
			return
		}
	}
	l.keep(r)
}

func (l *Log) keep(r *musterv1.AuditRecord) {
	if !l.fresh.add(r) {
		l.lost++
	}
}

// take returns the records since the last call; at the end with those that sum up others early.
func (l *Log) take(end bool) []*musterv1.AuditRecord {
	now := l.cfg.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.repeats.sums(now, end) {
		l.keep(r)
	}
	records := l.fresh.take()
	if l.lost > 0 {
		records = append(records, &musterv1.AuditRecord{
			At: timestamppb.New(now), Action: auth.ActionLost, Result: auth.ResultFailed, Times: l.lost, Server: l.cfg.ServerID,
			Detail: "too many records at once, or no leader for too long",
		})
	}
	l.lost = 0
	return records
}

// Run writes the records until ctx ends, and then those that are left.
func (l *Log) Run(ctx context.Context) error {
	var exporting sync.WaitGroup
	if l.export != nil {
		exporting.Go(func() { repeat(ctx, l.export.flush) })
	}
	repeat(ctx, l.Write)
	exporting.Wait()
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastWrite)
	defer cancel()
	l.write(last, true)
	if l.export != nil {
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastWrite) // without a leader the first has run out
		defer cancel()
		l.export.flush(last)
		l.export.transport.CloseIdleConnections()
	}
	return nil
}

// repeat calls write every writeInterval until ctx ends.
func repeat(ctx context.Context, write func(context.Context)) {
	ticker := time.NewTicker(writeInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			write(ctx)
		}
	}
}

// Write writes the records that there are.
func (l *Log) Write(ctx context.Context) { l.write(ctx, false) }

func (l *Log) write(ctx context.Context, end bool) {
	l.writing.Lock()
	defer l.writing.Unlock()
	fresh := l.take(end)
	if l.export != nil {
		l.export.add(fresh)
	}
	if len(fresh) > 0 {
		if err := l.appendToFile(fresh); err != nil {
			l.cfg.Logger.Error("audit records are missing from the audit file", "records", len(fresh), "error", err)
		}
	}
	for _, r := range fresh {
		if !l.waiting.add(r) {
			l.mu.Lock()
			l.lost += max(1, r.GetTimes())
			l.mu.Unlock()
		}
	}
	if l.batch == nil && len(l.waiting.records) > 0 {
		records, err := proto.Marshal(&musterv1.AuditRecords{Records: l.waiting.take()})
		if err != nil {
			l.cfg.Logger.Error("audit records cannot be encoded", "error", err)
			return
		}
		l.batch = &musterv1.AuditBatch{Id: []byte(rand.Text()), Records: records}
	}
	if l.batch == nil {
		return
	}
	// The state knows a batch by its id if this is repeated.
	_, err := l.cfg.Store.Apply(ctx, &musterv1.Command{
		Author: l.cfg.ServerID, Time: timestamppb.New(l.cfg.Now()), Command: &musterv1.Command_AddAudit{AddAudit: l.batch},
	})
	if err == nil {
		l.batch = nil
	} else if !l.failing && !errors.Is(err, context.Canceled) {
		l.cfg.Logger.Warn("audit records are queued until the cluster accepts them", "error", err)
	}
	l.failing = err != nil
}

// appendToFile adds lines to the file, if there is one.
func (l *Log) appendToFile(records []*musterv1.AuditRecord) error {
	if l.cfg.File == "" {
		return nil
	}
	var lines []byte
	for _, r := range records {
		lines = append(lines, Line(r)...)
	}
	f, err := os.OpenFile(l.cfg.File, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("audit file: %w", err)
	}
	_, err = f.Write(lines)
	return errors.Join(err, f.Close())
}

// addressOf returns the IP address of a call; an invalid one if it has none.
func addressOf(ctx context.Context) netip.Addr {
	if p, ok := peer.FromContext(ctx); ok {
		if tcp, ok := p.Addr.(*net.TCPAddr); ok {
			return tcp.AddrPort().Addr().Unmap()
		}
	}
	return netip.Addr{}
}

func textOf(a netip.Addr) string {
	if !a.IsValid() {
		return ""
	}
	return a.String()
}

// cut shortens a text, and leaves it valid UTF-8.
func cut(s string, size int) string {
	if len(s) > size {
		s = s[:size-len("…")] + "…"
	}
	return strings.ToValidUTF8(s, "")
}
