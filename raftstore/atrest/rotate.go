package atrest

import (
	"fmt"
	"io"
	"slices"
)

// With returns keys that encrypt like k, and also decrypt what older decrypts.
func (k *Keys) With(older *Keys) *Keys {
	return &Keys{slices.Concat(k.identities, older.identities), k.recipient}
}

// First returns the key that encrypts, without the older ones.
func (k *Keys) First() *Keys { return &Keys{k.identities[:1], k.recipient} }

// Len returns the number of keys that decrypt.
func (k *Keys) Len() int { return len(k.identities) }

// Public returns the public key that data is encrypted to; empty for a passphrase.
func (k *Keys) Public() string {
	if s, ok := k.recipient.(fmt.Stringer); ok {
		return s.String()
	}
	return ""
}

// Encrypted reports whether the first key decrypts r. It reads only the header.
func (k *Keys) Encrypted(r io.Reader) bool {
	_, err := k.First().Decrypt(r)
	return err == nil
}

// Encode returns the content of a key file, with the secret keys in plaintext. The keys must come from Parse.
func (k *Keys) Encode() []byte {
	text := fmt.Appendf(nil, "# public key: %s\n", k.Public())
	for _, id := range k.identities {
		text = fmt.Appendln(text, id)
	}
	return text
}
