package atrest

import (
	"bytes"
	"errors"
	"io"
	"strings"

	"filippo.io/age"
)

// Passphrase returns the keys that a passphrase stands for. They encrypt with scrypt's cost 2^work, up to
// 22; 0 is the default of age, at which each use takes about a second and 256 MiB.
func Passphrase(phrase string, work int) (*Keys, error) {
	recipient, err := age.NewScryptRecipient(phrase)
	if err != nil {
		return nil, err
	}
	if work > 0 {
		recipient.SetWorkFactor(work)
	}
	identity, err := age.NewScryptIdentity(phrase)
	return &Keys{[]age.Identity{identity}, recipient}, err
}

// PublicKey returns keys that only encrypt, for a public key of age.
func PublicKey(text string) (*Keys, error) {
	//lint:ignore SA1019 the keys that users have must keep working
	recipients, err := age.ParseRecipients(strings.NewReader(text))
	if err != nil || len(recipients) != 1 {
		// The parser's error may quote a secret key that was given by mistake.
		return nil, errors.New("not an age public key (must begin with age1)")
	}
	return &Keys{recipient: recipients[0]}, nil
}

// EncryptReadable is like Encrypt, and returns keys that decrypt this data alone. With them a writer who
// has only a public key can read back what it wrote.
func (k *Keys) EncryptReadable(w io.Writer) (io.WriteCloser, *Keys, error) {
	r := &recording{Recipient: k.recipient}
	out, err := age.Encrypt(w, r)
	return out, &Keys{identities: []age.Identity{age.NewInjectedFileKeyIdentity(r.fileKey)}}, err
}

// recording is a recipient that remembers the key of the file.
type recording struct {
	age.Recipient
	fileKey []byte
}

func (r *recording) Wrap(fileKey []byte) ([]*age.Stanza, error) {
	r.fileKey = bytes.Clone(fileKey)
	return r.Recipient.Wrap(fileKey)
}
