package auth

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/internal/slots"
	"github.com/musterhq/muster/server/internal/weight"
)

// Config configures an Authenticator.
type Config struct {
	// Keys are those of this server's key file.
	Keys *Keys
	// Store has the cluster's keys and groups. Without one there are only the keys of Keys, and
	// those with a role for some groups may do nothing.
	Store Store
	// People, if set, returns the person whom an ID token names. Callers see its errors.
	People func(ctx context.Context, token string) (Identity, error)
	// Audit, if set, gets every call when it has ended, refused ones included, and HTTP requests, with
	// the method HTTP, when it is decided about them.
	Audit func(context.Context, Record)
	// Quota, if set, returns a group's quota and what it uses. A large request that cannot fit is then refused
	// before its objects are decoded.
	Quota func(context.Context, *musterv1.GetQuotaRequest) (*musterv1.GetQuotaResponse, error)
	// Now is the clock by which keys of the cluster expire. Default time.Now.
	Now func() time.Time
}

// Store is the replicated store.
type Store interface {
	// State returns the state that this server has applied.
	State() *state.State
	// ReadIndex waits until State has everything that was committed before the call.
	ReadIndex(ctx context.Context) error
}

// Authenticator checks the callers of a gRPC server. Its methods may be called concurrently.
type Authenticator struct {
	cfg      Config
	used     usedKeys
	throttle *keyThrottle
	slots    slots.Pool[slotOwner]
	newest   catchUp
}

// New returns an Authenticator.
func New(cfg Config) *Authenticator {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	return &Authenticator{cfg: cfg, throttle: newKeyThrottle(), newest: catchUp{turn: make(chan struct{}, 1)}}
}

// Unary is a grpc.UnaryServerInterceptor.
func (a *Authenticator) Unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (resp any, err error) {
	c := a.begin(ctx, info.FullMethod)
	if values, outlined := weight.Outlined(ctx); outlined {
		if err := c.checkReader(req, values); err != nil {
			c.end(&err)
			return nil, err
		}
		return &emptypb.Empty{}, nil // the call with the whole request follows, and gets the audit record
	}
	err = errPanicked
	defer c.end(&err)
	if err := c.authorize(req); err != nil {
		return nil, err
	}
	if weighed, ok := ctx.Value(scaleKey{}).(*scale); ok && weighed.refusal != nil {
		return nil, weighed.refusal
	}
	resp, err = next(c.ctx, req)
	return resp, c.unhide(err)
}

// Stream is a grpc.StreamServerInterceptor.
func (a *Authenticator) Stream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) (err error) {
	c := a.begin(ss.Context(), info.FullMethod)
	err = errPanicked
	defer c.end(&err)
	if err := c.authorize(nil); err != nil {
		return err
	}
	defer c.freeSlot()
	return c.unhide(next(srv, &authorizedStream{ServerStream: ss, call: c, responds: info.IsServerStream, idles: info.IsServerStream && info.IsClientStream}))
}

// authorizedStream authorises what the messages ask for, in the group that the first one names.
type authorizedStream struct {
	grpc.ServerStream
	call     *call
	received bool
	responds bool // with a stream, not with the outcome of something that has happened
	idles    bool // between requests, so it must not wait for one in a slot
}

func (s *authorizedStream) Context() context.Context { return s.call.ctx }

func (s *authorizedStream) SendMsg(m any) error {
	if s.responds {
		if err := s.call.recheck(); err != nil {
			return err
		}
	}
	return s.ServerStream.SendMsg(m)
}

func (s *authorizedStream) RecvMsg(m any) error {
	var err error
	if s.idles {
		err = s.ServerStream.RecvMsg(m)
	} else {
		err = s.call.read(m, s.ServerStream.RecvMsg)
	}
	if err != nil {
		return err
	}
	return cmp.Or(s.authorize(m), s.call.scale.refusal)
}

func (s *authorizedStream) authorize(m any) error {
	if s.received {
		return s.call.authorizeMore(m)
	}
	s.received = true
	return s.call.authorize(m)
}

// call is a call under way.
type call struct {
	*Authenticator
	ctx    context.Context // carries the caller and the record
	record *Record
	secret string          // the caller's key or token
	keyErr error           // why there is no caller
	group  *musterv1.Group // that the request names; nil for callers with a role for all groups
	held   *musterv1.Grant // the caller's role and rules for this call
	hidden string          // the name of a group that the caller may not see

	requested int    // the bytes of the messages that were read
	slot      func() // frees the slot that the call holds; nil without one
	scale     scale
}

func (a *Authenticator) begin(ctx context.Context, method string) *call {
	c := &call{Authenticator: a, record: &Record{Call: Call{Method: method}}}
	c.ctx = context.WithValue(ctx, recordKey{}, c.record)
	md, _ := metadata.FromIncomingContext(ctx)
	if err, unread := ctx.Value(keyErrKey{}).(error); unread {
		c.keyErr = err
	} else if secret, ok := secretOf(md.Get("x-api-key"), md.Get("authorization")); !ok {
		c.keyErr = errNoKey
	} else if id, err := a.identify(ctx, secret); err != nil {
		c.keyErr = err
	} else {
		c.record.Caller, c.secret = id, secret
		c.ctx = WithIdentity(c.ctx, id)
	}
	return c
}

// identify returns the identity of an API key or an ID token, or a gRPC status.
func (a *Authenticator) identify(ctx context.Context, secret string) (Identity, error) {
	if id, ok := a.authenticate(secret); ok {
		return id, nil
	}
	if a.cfg.People == nil || strings.Count(secret, ".") != 2 {
		return a.identifyNewKey(ctx, secret)
	}
	id, err := a.cfg.People(ctx, secret)
	if err != nil {
		return Identity{}, status.Error(codes.Unauthenticated, err.Error())
	}
	return id, nil
}

// identifyNewKey catches up before it refuses a key, which another server may have created a moment ago.
func (a *Authenticator) identifyNewKey(ctx context.Context, secret string) (Identity, error) {
	if a.cfg.Store == nil {
		return Identity{}, errWrongKey
	}
	caughtUp := a.newest.wait(ctx, a.cfg.Store)
	if id, ok := a.authenticate(secret); ok {
		return id, nil
	} else if !caughtUp {
		return Identity{}, errUnknownKey
	}
	return Identity{}, errWrongKey
}

// authenticate returns the identity of an API key.
func (a *Authenticator) authenticate(secret string) (Identity, bool) {
	if secret == "" { // a script that hashed an unset variable must not open the API to everybody
		return Identity{}, false
	}
	if a.cfg.Store != nil {
		// What the state says of a key goes before the copies in files.
		if k, known := a.cfg.Store.State().APIKey(sha256.Sum256([]byte(secret))); known {
			if now := a.cfg.Now(); state.APIKeyWorks(k, now) {
				a.used.note(k, now)
				return identityOf(k.GetName(), k.GetGrant()), true
			}
			return Identity{}, false
		}
	}
	return a.cfg.Keys.Authenticate(secret)
}

// authorize decides about a call with its request, nil when a stream begins.
func (c *call) authorize(req any) error {
	c.record.Group, c.record.Owner, c.record.Reveals = groupOf(req), namedOwner(req), len(revealed(req)) > 0
	err := c.decide(req)
	if err == nil || c.keyErr == nil {
		return err
	}
	if !errors.Is(c.keyErr, errNoKey) {
		c.throttle.hold(c.ctx, peerIP(c.ctx))
	}
	return c.keyErr
}

var (
	errNoKey      = status.Error(codes.Unauthenticated, "no API key: send it as x-api-key")
	errWrongKey   = status.Error(codes.Unauthenticated, "the API key is not valid")
	errUnknownKey = status.Error(codes.Unauthenticated, "the API key is not valid, or is new: this server cannot reach the leader")
)

// errPanicked is the outcome that a call keeps if its handler panics.
var errPanicked = status.Error(codes.Internal, "the call panicked")

// end passes the record of a call that ended with err to the audit.
func (c *call) end(err *error) {
	if c.cfg.Audit == nil {
		return
	}
	st := status.Convert(*err)
	c.record.Code = st.Code()
	if st.Code() == codes.Unauthenticated || st.Code() == codes.PermissionDenied {
		c.record.Refusal = st.Message()
	} else if c.hidden != "" {
		c.record.Refusal = "the group does not exist, or the caller has no access to it"
	}
	c.cfg.Audit(c.ctx, *c.record)
}

// HTTP wraps a handler so that only callers with the permission for all groups reach it.
func (a *Authenticator) HTTP(demand Permission, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if demand == PermissionPublic {
			next.ServeHTTP(w, r)
			return
		}
		secret, sent := secretOf(r.Header.Values("X-Api-Key"), r.Header.Values("Authorization"))
		id, err := a.identify(r.Context(), secret)
		switch {
		case err != nil:
			if from, err := netip.ParseAddrPort(r.RemoteAddr); sent && err == nil {
				a.throttle.hold(r.Context(), from.Addr())
			}
			a.auditHTTP(r, id, codes.Unauthenticated, "no valid API key")
			http.Error(w, `{"error_msg":"no valid API key"}`, http.StatusUnauthorized)
		case !id.Role.Allows(demand):
			a.auditHTTP(r, id, codes.PermissionDenied, fmt.Sprintf("the API key's role does not allow %.64s", r.URL.Path))
			http.Error(w, `{"error_msg":"the API key's role does not allow this"}`, http.StatusForbidden)
		default:
			a.auditHTTP(r, id, codes.OK, "")
			next.ServeHTTP(w, r.WithContext(WithIdentity(r.Context(), id)))
		}
	})
}

// auditHTTP passes the record of an HTTP request to the audit.
func (a *Authenticator) auditHTTP(r *http.Request, id Identity, code codes.Code, refusal string) {
	if a.cfg.Audit == nil {
		return
	}
	ctx := r.Context()
	if from, err := netip.ParseAddrPort(r.RemoteAddr); err == nil {
		ctx = peer.NewContext(ctx, &peer.Peer{Addr: net.TCPAddrFromAddrPort(from)})
	}
	a.cfg.Audit(ctx, Record{Call: Call{Caller: id, Method: "HTTP"}, Code: code, Refusal: refusal})
}

// secretOf takes the key from X-API-KEY, API7's header, or from a bearer token, which
// Prometheus and most HTTP clients can send.
func secretOf(apiKey, authorization []string) (string, bool) {
	if len(apiKey) > 0 {
		return apiKey[0], true
	}
	if len(authorization) > 0 {
		scheme, token, ok := strings.Cut(authorization[0], " ")
		if ok && strings.EqualFold(scheme, "bearer") {
			return strings.TrimSpace(token), true
		}
	}
	return "", false
}
