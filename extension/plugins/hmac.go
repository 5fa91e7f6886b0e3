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

func (p *hmacAuth) Request(_ context.Context, r *extension.Request) *extension.Response {
	consumer := p.Anonymous
	switch fields, signed := strings.CutPrefix(r.Header.Get("Authorization"), "Signature"); {
	case signed:
		if consumer = p.signer(r, fields); consumer == "" {
			return p.refuse("")
		}
		if refusal := p.checkDigest(r); refusal != nil {
			return refusal
		}
	case consumer != "":
	case fields == "":
		return p.refuse(": missing Authorization header")
	default:
		return p.refuse(": Authorization header does not start with 'Signature'")
	}
	if p.Hide {
		r.Header.Del("Authorization")
	}
	r.Header.Set(extension.ConsumerHeader, consumer)
	return nil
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
	mac := hmac.New(hashes[fields["algorithm"]], []byte(key.Secret))
	fmt.Fprintln(mac, fields["keyid"])
	for _, name := range names {
		switch values := r.Header.Values(name); {
		case strings.EqualFold(name, "@request-target"):
			fmt.Fprintln(mac, r.Method, r.URI())
		case strings.EqualFold(name, "host"):
			fmt.Fprintln(mac, name+":", r.Host)
		case len(values) > 0: // all of them, or anybody could add one
			fmt.Fprintln(mac, name+":", strings.Join(values, ","))
		}
	}
	if signature, err := base64.StdEncoding.DecodeString(fields["signature"]); err != nil || !hmac.Equal(signature, mac.Sum(nil)) {
		return ""
	}
	return key.Consumer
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
