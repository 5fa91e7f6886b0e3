package resource

import (
	"crypto"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Unmask returns the object with the stored secrets in place of its masks: put itself
// when it has none. stored is the object that put replaces, or was made of; it may be
// nil. restored are the paths of what was put back, missing those of the masks for which
// nothing is stored.
//
// A private key is the stored one of its certificate. Anything else is found by its
// path, in which the items of lists go by their names.
func Unmask(put, stored *musterv1.Resource) (out *musterv1.Resource, restored, missing []string) {
	if !HasMask(put) {
		return put, nil, nil
	}
	put = proto.CloneOf(put)
	restored = unmaskKeys(put, stored)
	named, counted := map[string]text{}, map[string]text{}
	readTexts(stored, func(t text) { named[t.at.named()], counted[t.at.counted()] = t, t })
	kept := map[string]bool{}
	readTexts(put, func(t text) { kept[t.at.named()] = true })
	eachText(body(put), func(t text) text {
		if !holdsMask(t) {
			return t
		}
		old, found := named[t.at.named()]
		if !found {
			// Its name changed, or an item's beside it: the place may still tell, unless
			// what stood there stands elsewhere now.
			old, found = counted[t.at.counted()]
			found = found && !kept[old.at.named()]
		}
		if found {
			if filled, ok := fill(t, old); ok {
				restored = append(restored, t.at.path())
				return filled
			}
		}
		missing = append(missing, t.at.path())
		return t
	})
	slices.Sort(missing)
	return put, restored, missing
}

// HasMask reports whether the object holds `***` in place of a stored secret.
func HasMask(r *musterv1.Resource) bool { return len(maskedPaths(r)) > 0 }

// maskedPaths returns the paths of the texts that hold the mask.
func maskedPaths(r *musterv1.Resource) []string {
	var paths []string
	readTexts(r, func(t text) {
		if holdsMask(t) {
			paths = append(paths, t.at.path())
		}
	})
	return paths
}

func isMask(value string) bool { return value == mask || value == changedMask }

// holdsMask reports whether a text is the mask, or has it where a secret belongs.
func holdsMask(t text) bool {
	return t.number == nil && (isMask(t.value) || !t.rule.code && strings.Contains(t.value, mask) && slices.ContainsFunc(secretParts(t.value, t.rule.request), func(p secretPart) bool {
		return isMask(t.value[p.from:p.to])
	}))
}

// fill returns the text with the stored one's secrets in place of its masks, and
// reports whether there is one for each.
func fill(t, old text) (text, bool) {
	switch t.value {
	case mask:
		t.value, t.number = old.value, old.number
		return t, true
	case changedMask:
		return t, false
	}
	parts, secrets := secretParts(t.value, t.rule.request), secretParts(old.value, old.rule.request)
	for i := len(parts) - 1; i >= 0; i-- {
		p := parts[i]
		if !isMask(t.value[p.from:p.to]) {
			continue
		}
		secret, found := storedPart(p, parts, secrets)
		if !found || t.value[p.from:p.to] != mask {
			return t, false
		}
		t.value = t.value[:p.from] + old.value[secret.from:secret.to] + t.value[p.to:]
	}
	return t, true
}

// storedPart returns the stored secret that one of a text's parts stands for. Several secrets of one name go by their
// order, as long as the text has as many of that name.
func storedPart(part secretPart, parts, stored []secretPart) (secretPart, bool) {
	namesakes := func(all []secretPart) []secretPart {
		return slices.DeleteFunc(slices.Clone(all), func(p secretPart) bool { return !strings.EqualFold(p.name, part.name) })
	}
	parts, stored = namesakes(parts), namesakes(stored)
	switch len(stored) {
	case 1:
		return stored[0], true
	case len(parts):
		return stored[slices.Index(parts, part)], true
	}
	return secretPart{}, false
}

// keyPair is a certificate and its private key within an object.
type keyPair struct {
	cert string
	key  *string
	path string
}

func keyPairs(r *musterv1.Resource) []keyPair {
	var pairs []keyPair
	if ssl := r.GetSsl(); ssl != nil {
		pairs = append(pairs, keyPair{ssl.GetCert(), &ssl.Key, "key"})
		for i := range min(len(ssl.GetCerts()), len(ssl.GetKeys())) {
			pairs = append(pairs, keyPair{ssl.GetCerts()[i], &ssl.Keys[i], "keys" + indexSegment(i)})
		}
	}
	client := func(path string, u *musterv1.Upstream) {
		if tls := u.GetTls(); tls != nil {
			pairs = append(pairs, keyPair{tls.GetClientCert(), &tls.ClientKey, joinPath(path, "tls.client_key")})
		}
	}
	client("", r.GetUpstream())
	client("upstream", r.GetService().GetUpstream())
	client("upstream", r.GetRoute().GetUpstream())
	client("upstream", r.GetStreamRoute().GetUpstream())
	for i, u := range r.GetService().GetUpstreams() {
		client(joinPath("upstreams", indexSegment(i)), u)
	}
	return pairs
}

// unmaskKeys puts private keys back beside their certificates. It leaves the mask
// where none of the stored keys is that of the certificate.
func unmaskKeys(put, stored *musterv1.Resource) (restored []string) {
	keys := keyPairs(stored)
	for _, pair := range keyPairs(put) {
		if *pair.key != mask {
			continue
		}
		at := slices.IndexFunc(keys, func(old keyPair) bool { return old.cert == pair.cert })
		if at < 0 {
			// A renewed certificate may have its old key.
			at = slices.IndexFunc(keys, func(old keyPair) bool { return isKeyOf(*old.key, pair.cert) })
		}
		if at >= 0 {
			*pair.key = *keys[at].key
			restored = append(restored, pair.path)
		}
	}
	return restored
}

// isKeyOf reports whether a private key is that of a certificate, both in PEM.
func isKeyOf(key, cert string) bool {
	private, fault := privateKey(key)
	if fault != nil {
		return false
	}
	chain, fault := (&checker{}).certificates("", cert)
	if fault != nil {
		return false
	}
	public, ok := chain[0].PublicKey.(interface{ Equal(crypto.PublicKey) bool })
	return ok && public.Equal(private.Public())
}

// Likeness is what an object has in common with the one that it was made of under
// another name: all but its names, of an ssl the certificates, of a credential the
// consumer. It is empty for objects that are known by their names alone.
func Likeness(r *musterv1.Resource) string {
	like := Redact(r)
	switch kind := like.GetKind().(type) {
	case *musterv1.Resource_Ssl:
		if kind.Ssl.GetAcme() != "" {
			return ""
		}
		kind.Ssl = &musterv1.Ssl{Cert: kind.Ssl.GetCert(), Certs: kind.Ssl.GetCerts()}
	case *musterv1.Resource_Credential:
		plugins := map[string]*structpb.Struct{}
		for name := range kind.Credential.GetPlugins() {
			plugins[name] = &structpb.Struct{}
		}
		kind.Credential = &musterv1.Credential{Consumer: kind.Credential.GetConsumer(), Plugins: plugins}
	case *musterv1.Resource_Consumer, *musterv1.Resource_PluginMetadata, *musterv1.Resource_CustomPlugin, nil:
		return ""
	}
	m := body(like)
	for _, name := range []protoreflect.Name{"id", "name", "service_id", "create_time", "update_time"} {
		if fd := m.Descriptor().Fields().ByName(name); fd != nil {
			m.Clear(fd)
		}
	}
	for _, u := range like.GetService().GetUpstreams() {
		u.Id = "" // is made of the service's name
	}
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(like)
	if err != nil {
		return ""
	}
	return string(b)
}
