package console

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"strings"
	"time"

	"golang.org/x/oauth2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/httpapi"
)

const (
	root        = "/console/"
	tokenHeader = "X-Console-Token"
	// lostHeader marks a response that failed because the server that holds the session did not confirm it.
	lostHeader = "X-Console-Session-Lost"

	// policy allows only the console's own files. The editor draws its marks with data URLs.
	policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; " +
		"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

	// maxSignIn bounds the body of a sign-in, in bytes.
	maxSignIn = 16 << 10
	// requestTimeout bounds a request to the API, so that no watch outlives its session for long.
	requestTimeout = 2 * time.Minute
	// peerTimeout bounds a request to the server that holds a session, which may have to renew an ID token.
	peerTimeout = 15 * time.Second
)

var (
	errNoSession = status.Error(codes.Unauthenticated, "the session has ended; sign in again")
	errLost      = status.Error(codes.Unavailable, "the server that holds the session cannot confirm it; wait, or sign in again")
)

// Config configures a Console.
type Config struct {
	// ServerID is this server's id.
	ServerID string
	// AskPeer passes a request to [Console.Session] of another server. For one that is not a member, the response is empty.
	AskPeer func(ctx context.Context, server string, req *musterv1.ConsoleSessionRequest) (*musterv1.ConsoleSessionResponse, error)
	// Provider returns the identity provider. It is nil if there is none.
	Provider func() *musterv1.GetIdentityProviderResponse
	// Now is the clock by which sessions end.
	Now func() time.Time
}

// Console is the console of one server. Its methods may be called concurrently.
type Console struct {
	cfg      Config
	sessions *sessions
	provider *provider
}

// New returns a Console without sessions.
func New(cfg Config) *Console {
	return &Console{cfg: cfg, sessions: newSessions(cfg.ServerID, cfg.Now), provider: newProvider(cfg.Provider, cfg.Now)}
}

// Session returns the credential of one of this server's sessions, or ends the session.
func (c *Console) Session(ctx context.Context, req *musterv1.ConsoleSessionRequest) (*musterv1.ConsoleSessionResponse, error) {
	resp := &musterv1.ConsoleSessionResponse{}
	if req.GetToken() == "" { // it would find a link
		return resp, nil
	}
	var err error
	if s := c.sessions.find(req.GetId(), req.GetToken(), req.GetEnd()); s != nil && !req.GetEnd() {
		resp.Secret, err = s.credential(ctx)
	}
	return resp, err
}

// Handler returns the handler of /console/. conn leads to the admin API, and api is its handler of /v1/.
func (c *Console) Handler(conn grpc.ClientConnInterface, api http.Handler) http.Handler {
	h := &handler{Console: c, access: musterv1.NewAccessServiceClient(conn), api: http.StripPrefix(root+"api", api)}
	bundle := newFiles()
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+root, bundle.page)
	mux.HandleFunc("GET "+root+"assets/{name}", bundle.asset)
	mux.Handle("GET "+root+"auth/methods", endpoint(h.methods))
	mux.Handle("POST "+root+"auth/sign-in", endpoint(h.signIn))
	mux.Handle("POST "+root+"auth/sign-out", endpoint(h.signOut))
	mux.Handle("POST "+root+"auth/link", endpoint(h.link))
	mux.Handle("POST "+root+"auth/provider", endpoint(h.beginAtProvider))
	protected := http.NewCrossOriginProtection().Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, root+"api/v1/") { // the mux would redirect an empty segment or .. to another operation
			h.forward(w, r)
		} else {
			mux.ServeHTTP(w, r)
		}
	}))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Security-Policy", policy)
		w.Header().Set("Cross-Origin-Opener-Policy", "same-origin")
		w.Header().Set("Cross-Origin-Resource-Policy", "same-origin")
		w.Header().Set("Referrer-Policy", "same-origin")
		protected.ServeHTTP(w, r)
	})
}

type handler struct {
	*Console
	access musterv1.AccessServiceClient
	api    http.Handler
}

// fields is a JSON object.
type fields map[string]any

// endpoint responds with a JSON object, or with a gRPC status as the JSON API does.
type endpoint func(http.ResponseWriter, *http.Request) (fields, error)

func (e endpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := e(w, r)
	respond(w, body, err)
}

func respond(w http.ResponseWriter, body fields, err error) {
	w.Header().Set("Content-Type", "application/json")
	if err != nil {
		body = fields{"code": int(status.Code(err)), "message": status.Convert(err).Message()}
		w.WriteHeader(httpapi.Status(err))
	}
	_ = json.NewEncoder(w).Encode(body) // the client has left
}

func (h *handler) methods(http.ResponseWriter, *http.Request) (fields, error) {
	return fields{"provider": h.cfg.Provider != nil}, nil
}

// beginAtProvider returns the provider's sign-in page, and what the browser keeps until it comes back.
func (h *handler) beginAtProvider(_ http.ResponseWriter, r *http.Request) (fields, error) {
	at, err := rootOf(r)
	if err != nil {
		return nil, err
	}
	state, verifier := rand.Text(), oauth2.GenerateVerifier()
	page, err := h.provider.authorizationURL(r.Context(), callbackURL(r, at), state, verifier)
	return fields{"url": page, "state": state, "verifier": verifier}, err
}

// signIn starts a session for an API key, a link or an authorization code.
func (h *handler) signIn(w http.ResponseWriter, r *http.Request) (fields, error) {
	var req struct{ Key, Link, Code, Verifier string }
	r.Body = http.MaxBytesReader(w, r.Body, maxSignIn)
	if body, err := httpapi.ReadBody(w, r); err != nil || json.Unmarshal(body, &req) != nil {
		return nil, status.Error(codes.InvalidArgument, "the body is not a JSON object of at most 16 KiB")
	}
	at, err := rootOf(r)
	if err != nil {
		return nil, err
	}
	c := apiKey(req.Key)
	switch {
	case req.Link != "":
		link := h.sessions.find(req.Link, "", true)
		if link == nil {
			return nil, status.Error(codes.Unauthenticated, "the link has expired or was already used; sign in with an API key")
		}
		c = link.credential
	case req.Code != "":
		address, _, _ := net.SplitHostPort(r.RemoteAddr)
		if c, err = h.provider.exchange(r.Context(), address, callbackURL(r, at), req.Code, req.Verifier); err != nil {
			return nil, err
		}
	}
	secret, err := c(r.Context())
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	who, err := h.access.SignIn(httpapi.Outgoing(withSecret(r.Context(), r, secret)), &musterv1.SignInRequest{})
	if err != nil {
		return nil, err
	}
	s := h.sessions.start(who.GetName(), c)
	http.SetCookie(w, cookie(r, at, s.id, 0))
	return fields{"token": s.token}, nil
}

func apiKey(key string) credential {
	return func(context.Context) (string, error) { return key, nil }
}

// link returns a path that signs one browser in with the key in the request's X-API-KEY header.
func (h *handler) link(_ http.ResponseWriter, r *http.Request) (fields, error) {
	key := r.Header.Get("X-Api-Key")
	who, err := h.access.WhoAmI(httpapi.Outgoing(withSecret(r.Context(), r, key)), &musterv1.WhoAmIRequest{})
	if err != nil {
		return nil, err
	}
	// Browsers send no fragment to servers or in referrers.
	return fields{"path": root + "#link=" + h.sessions.link(who.GetName(), apiKey(key))}, nil
}

func (h *handler) signOut(w http.ResponseWriter, r *http.Request) (fields, error) {
	at, err := rootOf(r)
	if err != nil {
		return nil, err
	}
	http.SetCookie(w, cookie(r, at, "", -1))
	_, err = h.secretOf(r, true)
	return fields{}, err
}

// forward passes a request to the API, with the credential of its session.
func (h *handler) forward(w http.ResponseWriter, r *http.Request) {
	secret, err := h.secretOf(r, false)
	if err == nil && secret == "" {
		err = errNoSession
	}
	if errors.Is(err, errLost) {
		w.Header().Set(lostHeader, "true")
	}
	if err != nil {
		respond(w, nil, err)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()
	h.api.ServeHTTP(w, withSecret(ctx, r, secret))
}

// secretOf returns the credential of a request's session, from whichever server holds it; an empty one if there is none.
func (h *handler) secretOf(r *http.Request, end bool) (string, error) {
	req := &musterv1.ConsoleSessionRequest{Token: r.Header.Get(tokenHeader), End: end}
	if c, err := r.Cookie(cookieName(r)); err == nil {
		req.Id = c.Value
	}
	server, ok := holderOf(req.GetId())
	if !ok || req.GetToken() == "" {
		return "", nil
	}
	if server == h.cfg.ServerID {
		resp, err := h.Session(r.Context(), req)
		if err != nil {
			return "", status.Error(codes.Unavailable, err.Error())
		}
		return resp.GetSecret(), nil
	}
	ctx, cancel := context.WithTimeout(r.Context(), peerTimeout)
	defer cancel()
	resp, err := h.cfg.AskPeer(ctx, server, req)
	if err != nil { // its text has addresses, and the caller may be a stranger
		return "", errLost
	}
	return resp.GetSecret(), nil
}

// withSecret returns a copy of a request whose only credential is secret.
func withSecret(ctx context.Context, r *http.Request, secret string) *http.Request {
	r = r.Clone(ctx)
	r.Header.Del("Authorization")
	r.Header.Set("X-Api-Key", secret)
	return r
}

// cookieName has the port, because the consoles of one host share their cookies.
func cookieName(r *http.Request) string {
	_, port, _ := net.SplitHostPort(r.Host)
	return strings.TrimSuffix("muster-session-"+port, "-")
}

func cookie(r *http.Request, path, value string, maxAge int) *http.Cookie {
	return &http.Cookie{
		Name: cookieName(r), Value: value, Path: path, MaxAge: maxAge, HttpOnly: true, SameSite: http.SameSiteStrictMode,
		// A proxy may have terminated TLS.
		Secure: r.TLS != nil || strings.HasPrefix(r.Header.Get("Origin"), "https:"),
	}
}
