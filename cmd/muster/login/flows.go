package login

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"golang.org/x/oauth2"

	"github.com/musterhq/muster/internal/signin"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/idp"
)

// Flow is one attempt to sign in.
type Flow struct {
	session  Session // without tokens
	config   *oauth2.Config
	options  []oauth2.AuthCodeOption
	verifier string // of PKCE
}

// Begin asks the provider for its endpoints.
func Begin(ctx context.Context, p *musterv1.GetIdentityProviderResponse) (*Flow, error) {
	s := Session{ClientID: p.GetClientId(), ClientSecret: p.GetClientSecret(), CA: p.GetCa()}
	client, err := signin.Discover(s.withClient(ctx), p)
	if err != nil {
		return nil, err
	}
	s.TokenURL, s.RevocationURL = client.Config.Endpoint.TokenURL, client.RevocationURL
	f := &Flow{session: s, config: &client.Config, options: client.Options, verifier: oauth2.GenerateVerifier()}
	f.options = append(f.options, oauth2.S256ChallengeOption(f.verifier))
	return f, nil
}

// HasDevice reports whether the provider gives codes for other devices.
func (f *Flow) HasDevice() bool { return f.config.Endpoint.DeviceAuthURL != "" }

// Device shows a page and a code, and waits until the person has entered the code there.
func (f *Flow) Device(ctx context.Context, show func(page, code string)) (*Session, error) {
	if !f.HasDevice() {
		return nil, errors.New("the provider does not support the device flow")
	}
	ctx = f.session.withClient(ctx)
	options := f.options
	if secret := f.config.ClientSecret; secret != "" {
		options = append(options, oauth2.SetAuthURLParam("client_secret", secret))
	}
	device, err := f.config.DeviceAuth(ctx, options...)
	if err != nil {
		return nil, err
	}
	show(device.VerificationURI, device.UserCode)
	return f.finish(f.config.DeviceAccessToken(ctx, device, oauth2.VerifierOption(f.verifier)))
}

// Browser shows a page, and waits until the provider sends the browser back to a port of loopback;
// with 0 to any.
func (f *Flow) Browser(ctx context.Context, port uint16, show func(page string)) (*Session, error) {
	if err := idp.CheckURL(f.config.Endpoint.AuthURL); err != nil { // a program will open it
		return nil, err
	}
	ln, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
	if err != nil {
		return nil, err
	}
	f.config.RedirectURL = "http://" + ln.Addr().String() + "/callback"
	state, answers := rand.Text(), make(chan url.Values, 1)
	srv := &http.Server{ReadHeaderTimeout: 10 * time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("state") != state {
			http.Error(w, "This is not the login that muster is waiting for.", http.StatusBadRequest)
			return
		}
		const page = "Close this page and go back to the terminal.\n"
		w.Header().Set("Content-Length", fmt.Sprint(len(page)))
		fmt.Fprint(w, page)
		_ = http.NewResponseController(w).Flush() // the server is closed next
		select {
		case answers <- r.URL.Query():
		default:
		}
	})}
	var serving sync.WaitGroup
	defer serving.Wait()
	defer srv.Close()
	serving.Go(func() { _ = srv.Serve(ln) })

	show(f.config.AuthCodeURL(state, f.options...))
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case answer := <-answers:
		if answer.Get("error") != "" {
			return nil, &oauth2.RetrieveError{ErrorCode: answer.Get("error"), ErrorDescription: answer.Get("error_description")}
		}
		return f.finish(f.config.Exchange(f.session.withClient(ctx), answer.Get("code"), oauth2.VerifierOption(f.verifier)))
	}
}

func (f *Flow) finish(t *oauth2.Token, err error) (*Session, error) {
	if err == nil {
		err = f.session.take(t)
	}
	return &f.session, err
}
