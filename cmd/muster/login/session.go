package login

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/musterhq/muster/internal/signin"
	"github.com/musterhq/muster/server/idp"
)

// Session is a person's tokens, with what it takes to renew them.
type Session struct {
	// Servers are the URLs of the only servers that get the ID token.
	Servers      []string  `json:"servers"`
	IDToken      string    `json:"id_token"`
	Expires      time.Time `json:"expires"`
	RefreshToken string    `json:"refresh_token,omitempty"`

	ClientID      string `json:"client_id"`
	ClientSecret  string `json:"client_secret,omitempty"`
	CA            string `json:"ca,omitempty"`
	TokenURL      string `json:"token_url"`
	RevocationURL string `json:"revocation_url,omitempty"`
}

var errExpired = errors.New("it has expired, and the provider issued no refresh token")

// Refused reports whether an error is the provider's decision, which trying again does not change.
func Refused(err error) bool {
	answer, ok := errors.AsType[*oauth2.RetrieveError](err)
	return ok && answer.ErrorCode != "" || errors.Is(err, errExpired)
}

func (s *Session) withClient(ctx context.Context) context.Context {
	return oidc.ClientContext(ctx, idp.HTTPClient(s.CA))
}

func (s *Session) config() *oauth2.Config {
	return &oauth2.Config{
		ClientID: s.ClientID, ClientSecret: s.ClientSecret,
		Endpoint: oauth2.Endpoint{TokenURL: s.TokenURL, AuthStyle: oauth2.AuthStyleInParams},
	}
}

// take keeps the tokens of an answer. It reads only when the ID token expires: the servers verify it.
func (s *Session) take(t *oauth2.Token) error {
	s.RefreshToken = t.RefreshToken
	token, expires, err := signin.IDToken(t)
	if err != nil {
		return err
	}
	s.IDToken, s.Expires = token, expires
	return nil
}

func (s *Session) renew(ctx context.Context) error {
	if s.RefreshToken == "" {
		return errExpired
	}
	// An interrupted request could use up the refresh token and lose its successor.
	t, err := s.config().TokenSource(s.withClient(context.WithoutCancel(ctx)), &oauth2.Token{RefreshToken: s.RefreshToken}).Token()
	if err != nil {
		return err
	}
	return s.take(t)
}

// Revoke makes the provider refuse the refresh token (RFC 7009).
func (s *Session) Revoke(ctx context.Context) error {
	if s.RefreshToken == "" {
		return nil
	}
	if s.RevocationURL == "" {
		return errors.New("the provider has no endpoint for that")
	}
	form := url.Values{"token": {s.RefreshToken}, "token_type_hint": {"refresh_token"}, "client_id": {s.ClientID}}
	if s.ClientSecret != "" {
		form.Set("client_secret", s.ClientSecret)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.RevocationURL, strings.NewReader(form.Encode()))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	resp, err := idp.HTTPClient(s.CA).Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s responded with %s", s.RevocationURL, resp.Status)
	}
	return nil
}
