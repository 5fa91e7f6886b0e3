package session

import (
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// An Envoy remembers a secret that it refused. From then on it refuses every listener with a
// new use of the secret, and with it the new hosts of others; and it acknowledges the same
// content without a look when it comes again. So refused secrets are replaced at once: by the
// last good content, or by a certificate that no client trusts. Where it is unknown what the
// client has, nothing can replace the secret: it goes in a response of its own and is not
// tried again.

// remembersSecrets reports whether the type is that of secrets and the client does this.
func (s *Session) remembersSecrets(t *typeState) bool {
	return t.typeURL == wire.SecretType && !s.atomic && s.client.Family != GRPC
}

// replaceRefusedSecrets returns the responses that replace refused secrets.
func (s *Session) replaceRefusedSecrets(t *typeState, refused []*snapshot.Resource) []response {
	if !s.remembersSecrets(t) {
		return nil
	}
	var good []*snapshot.Resource
	for _, r := range refused {
		if r := s.replacement(t, r); r != nil {
			good = append(good, r)
		}
	}
	return s.replacements(t, good)
}

// replacements returns the responses that send resources in place of refused ones.
func (s *Session) replacements(t *typeState, good []*snapshot.Resource) []response {
	if len(good) == 0 {
		return nil
	}
	version := s.newest.Version().String()
	if !s.client.Delta {
		return []response{{kind: kindReplacement, frame: s.encoder.EncodeSotW(t.typeURL, version, good, s.client.Wrapped)}}
	}
	var out []response
	for _, f := range s.encoder.EncodeDelta(t.typeURL, version, good, nil) {
		out = append(out, response{kind: kindReplacement, frame: f})
	}
	return out
}

// replacement returns what replaces a refused secret; nil for nothing.
func (s *Session) replacement(t *typeState, r *snapshot.Resource) *snapshot.Resource {
	if good := s.lastGood(t, r); good.exists() {
		return good.resource
	}
	return s.cfg.Placeholders.of(r)
}

// PlaceholderSecrets replace refused secrets of which the client has no good version. They are
// a certificate that no client trusts, with its key, and an authority that issued nothing.
type PlaceholderSecrets struct{ Certificate, Key, Authority []byte }

// of returns the placeholder for a secret; nil when there is none of its kind.
func (p PlaceholderSecrets) of(r *snapshot.Resource) *snapshot.Resource {
	var was tlsv3.Secret
	if err := proto.Unmarshal(r.Body, &was); err != nil || p.Certificate == nil || p.Authority == nil {
		return nil
	}
	placeholder := &tlsv3.Secret{Name: r.Name}
	switch was.GetType().(type) {
	case *tlsv3.Secret_TlsCertificate:
		placeholder.Type = &tlsv3.Secret_TlsCertificate{TlsCertificate: &tlsv3.TlsCertificate{
			CertificateChain: inlineBytes(p.Certificate), PrivateKey: inlineBytes(p.Key),
		}}
	case *tlsv3.Secret_ValidationContext:
		placeholder.Type = &tlsv3.Secret_ValidationContext{ValidationContext: &tlsv3.CertificateValidationContext{TrustedCa: inlineBytes(p.Authority)}}
	default:
		return nil
	}
	body, err := proto.Marshal(placeholder)
	if err != nil {
		return nil
	}
	return snapshot.NewResource(r.TypeURL, r.Name, wire.Version{}, body)
}

func inlineBytes(b []byte) *corev3.DataSource {
	return &corev3.DataSource{Specifier: &corev3.DataSource_InlineBytes{InlineBytes: b}}
}
