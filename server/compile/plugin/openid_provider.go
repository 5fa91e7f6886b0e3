package plugin

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	"github.com/go-jose/go-jose/v4"
)

// openIDProvider is what a discovery document would say, from its URL alone. It applies to the fields
// that neither the user nor a stored document has set.
type openIDProvider struct {
	keys string // URL
	// issuer is empty where it need not be compared, since only its tokens have these keys.
	issuer string
	// authorize, token and logout are the URLs for a login, empty where they do not follow from that of the
	// document. Some providers have no logout.
	authorize, token, logout string
	// shared reports whether others have the same keys, while the issuer is not known.
	shared bool
	// guessed reports whether the provider is none of those that are known, or seems to be at an internal address.
	guessed bool
}

var tenantID = regexp.MustCompile(`^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$`)

// providerOf knows a provider by the URL of its discovery document.
func providerOf(discovery string) (openIDProvider, bool) {
	u := parseURL(discovery)
	if u == nil {
		return openIDProvider{}, false
	}
	// By the specification the issuer is what stands before the document's name.
	base, _, _ := strings.Cut(discovery, "/.well-known/")
	base = strings.TrimSuffix(base, "/")
	host := strings.ToLower(u.Hostname())
	switch segments := strings.Split(strings.Trim(u.Path, "/"), "/"); {
	case strings.Contains(u.Path, "/realms/"): // Keycloak
		base += "/protocol/openid-connect"
		usual := strings.HasPrefix(strings.TrimPrefix(u.Path, "/auth"), "/realms/") && u.Scheme == "https" && u.Port() == "" && strings.Contains(host, ".")
		return openIDProvider{keys: base + "/certs", authorize: base + "/auth", token: base + "/token", logout: base + "/logout", guessed: !usual}, true
	case host == "accounts.google.com":
		return openIDProvider{keys: "https://www.googleapis.com/oauth2/v3/certs", issuer: base, authorize: base + "/o/oauth2/v2/auth", token: "https://oauth2.googleapis.com/token"}, true
	case host == "login.microsoftonline.com":
		return entraID(segments[0], strings.HasSuffix(base, "/v2.0")), true
	case strings.HasSuffix(host, ".okta.com"), strings.HasSuffix(host, ".oktapreview.com"):
		at := base + "/oauth2/v1"
		if segments[0] == "oauth2" {
			at = base + "/v1"
		}
		return openIDProvider{keys: at + "/keys", issuer: base, authorize: at + "/authorize", token: at + "/token", logout: at + "/logout"}, true
	case strings.HasSuffix(host, ".auth0.com"):
		return openIDProvider{
			keys: base + "/.well-known/jwks.json", issuer: base + "/",
			authorize: base + "/authorize", token: base + "/oauth/token", logout: base + "/oidc/logout",
		}, true
	default:
		cognito := strings.HasPrefix(host, "cognito-idp.") && strings.HasSuffix(host, ".amazonaws.com")
		return openIDProvider{keys: base + "/.well-known/jwks.json", issuer: base, guessed: !cognito}, true
	}
}

// entraID is Microsoft's, all of whose tenants have the same keys.
func entraID(tenant string, v2 bool) openIDProvider {
	root := "https://login.microsoftonline.com/" + tenant
	p, at := openIDProvider{keys: root + "/discovery/keys", issuer: "https://sts.windows.net/" + tenant + "/"}, root+"/oauth2"
	if v2 {
		p, at = openIDProvider{keys: root + "/discovery/v2.0/keys", issuer: root + "/v2.0"}, root+"/oauth2/v2.0"
	}
	p.authorize, p.token, p.logout = at+"/authorize", at+"/token", at+"/logout"
	if !tenantID.MatchString(tenant) {
		p.issuer, p.shared = "", true
	}
	return p
}

// tokenProvider adds a provider to a jwt_authn filter and returns its name, which follows from
// what it says: objects with the same provider share it, and data planes fetch its keys once.
func (o *Output) tokenProvider(plugin string, provider *jwtv3.JwtProvider) string {
	sum := sha256.Sum256(packed(provider).Value)
	name := hex.EncodeToString(sum[:16])
	o.add(Part{
		Plugin: plugin, Name: o.filter(plugin), Unique: name,
		Config: packed(&jwtv3.JwtAuthentication{Providers: map[string]*jwtv3.JwtProvider{name: provider}}).Value,
	})
	return name
}

// publicKeys returns a public key in PEM as a JSON Web Key Set. Without an algorithm the key
// verifies all that suit it.
func publicKeys(text, algorithm string) (string, error) {
	block, _ := pem.Decode([]byte(strings.TrimSpace(text)))
	if block == nil {
		return "", errors.New("is not PEM-encoded")
	}
	var key any
	var err error
	switch block.Type {
	case "CERTIFICATE":
		var cert *x509.Certificate
		if cert, err = x509.ParseCertificate(block.Bytes); err == nil {
			if cert.SerialNumber.Sign() < 0 { // released servers cannot parse it
				return "", errors.New("is a certificate with a negative serial number; give its public key instead")
			}
			key = cert.PublicKey
		}
	case "RSA PUBLIC KEY":
		key, err = x509.ParsePKCS1PublicKey(block.Bytes)
	default:
		key, err = x509.ParsePKIXPublicKey(block.Bytes)
	}
	if err != nil {
		return "", errors.New("is not a public key")
	}
	if !suits(key, algorithm) {
		return "", fmt.Errorf("does not match the algorithm %q", algorithm)
	}
	set, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key, Algorithm: algorithm}}})
	return string(set), err
}

// suits reports whether a key is for an algorithm, "" for any that Envoy knows.
func suits(key any, algorithm string) bool {
	var algorithms string
	switch k := key.(type) {
	case *rsa.PublicKey:
		algorithms = "RS256 RS384 RS512 PS256 PS384 PS512"
	case *ecdsa.PublicKey:
		algorithms = map[int]string{256: "ES256", 384: "ES384", 521: "ES512"}[k.Curve.Params().BitSize]
	case ed25519.PublicKey:
		algorithms = "EdDSA"
	}
	return algorithms != "" && (algorithm == "" || slices.Contains(strings.Fields(algorithms), algorithm))
}
