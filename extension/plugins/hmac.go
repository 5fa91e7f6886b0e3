package plugins

import (
	"context"
	"crypto/hmac"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"fmt"
	"hash"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/settings"
)

type hmacAuth struct {
	host *extension.Host
	bodyLimit
	Algorithms []string `json:"allowed_algorithms"`
	Skew       float64  `json:"clock_skew"`
	Signed     []string `json:"signed_headers"`
	Digest     bool     `json:"validate_request_body"`
	Hide       bool     `json:"hide_credentials"`
	Anonymous  string   `json:"anonymous_consumer"`
	Realm      string
}

var hashes = map[string]func() hash.Hash{"hmac-sha1": sha1.New, "hmac-sha256": sha256.New, "hmac-sha512": sha512.New}

// maxSigned bounds the headers of a signature, which could name a long one thousands of times.
const maxSigned = 64

// maxGuessed bounds the bytes that are hashed for guesses at the target of one request.
const maxGuessed = 128 << 10

func (p *hmacAuth) Request(_ context.Context, r *extension.Request) *extension.Response {
	consumer, refusal := p.identify(r)
	if refusal != nil {
		if p.Anonymous == "" || refusal.Status != http.StatusUnauthorized {
			return refusal
		}
		consumer = p.Anonymous
	}
	if p.Hide {
		r.Header.Del("Authorization")
	}
	r.Header.Set(extension.ConsumerHeader, consumer)
	return nil
}

// identify returns the consumer who has signed the request, or else the response to it.
func (p *hmacAuth) identify(r *extension.Request) (string, *extension.Response) {
	fields, signed := strings.CutPrefix(r.Header.Get("Authorization"), "Signature")
	switch {
	case !signed && fields == "":
		return "", p.refuse(": missing Authorization header")
	case !signed:
		return "", p.refuse(": Authorization header does not start with 'Signature'")
	}
	consumer := p.signer(r, fields)
	if consumer == "" {
		return "", p.refuse("")
	}
	return consumer, p.checkDigest(r)
}

func (p *hmacAuth) refuse(why string) *extension.Response {
	refusal := extension.JSON(http.StatusUnauthorized, "message", "client request can't be validated"+why)
	refusal.Header.Set("WWW-Authenticate", `hmac realm="`+p.Realm+`"`)
	return refusal
}

// signer returns the consumer who has signed the request, "" for none.
func (p *hmacAuth) signer(r *extension.Request, authorization string) string {
	fields := parameters(authorization)
	key, known := p.host.Get(settings.HMACKeys, settings.HMACKeyID(fields["keyid"])).(*settings.HMACKey)
	date, err := http.ParseTime(r.Header.Get("Date"))
	names := strings.Fields(fields["headers"])
	if !known || err != nil || time.Since(date).Abs().Seconds() > p.Skew || !slices.Contains(p.Algorithms, fields["algorithm"]) || len(names) > maxSigned {
		return ""
	}
	for _, must := range p.Signed {
		if !slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, must) }) {
			return ""
		}
	}
	signature, err := base64.StdEncoding.DecodeString(fields["signature"])
	if err != nil {
		return ""
	}
	mac := hmac.New(hashes[fields["algorithm"]], []byte(key.Secret))
	length := len(signingString(r, fields["keyid"], names, r.URI())) + len(r.Path) + len(authorization)
	for target := range signedTargets(r, 1+maxGuessed/length) {
		mac.Reset()
		mac.Write(signingString(r, fields["keyid"], names, target))
		if hmac.Equal(signature, mac.Sum(nil)) {
			return key.Consumer
		}
	}
	return ""
}

// signingString is what a client signs for a request with a target.
func signingString(r *extension.Request, keyID string, names []string, target string) []byte {
	text := fmt.Appendln(nil, keyID)
	for _, name := range names {
		switch values := r.Header.Values(name); {
		case strings.EqualFold(name, "@request-target"):
			text = fmt.Appendln(text, r.Method, target)
		case strings.EqualFold(name, "host"):
			text = fmt.Appendln(text, name+":", r.Host)
		case len(values) > 0: // all of them, or anybody could add one
			text = fmt.Appendln(text, name+":", strings.Join(values, ","))
		}
	}
	return text
}

func (p *hmacAuth) checkDigest(r *extension.Request) *extension.Response {
	if !p.Digest {
		return nil
	}
	body, refusal := p.body(r)
	if sum := sha256.Sum256(body); refusal == nil && r.Header.Get("Digest") != "SHA-256="+base64.StdEncoding.EncodeToString(sum[:]) {
		return p.refuse("")
	}
	return refusal
}

// parameters reads a header like `a="b", c=d, e`. Names become lower case.
func parameters(header string) map[string]string {
	all := map[string]string{}
	for field := range strings.SplitSeq(header, ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(field), "=")
		all[strings.ToLower(name)] = strings.Trim(value, `"`)
	}
	return all
}
