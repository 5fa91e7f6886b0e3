package join

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/rotation"
)

// TokenPrefix starts every join token, so that scanners recognise a leaked one.
const TokenPrefix = "mjt-"

const secretSize = 18

// Token is what whoever joins is given: a secret, and where and how to find the cluster.
type Token struct {
	Secret [secretSize]byte
	// Authority is the SHA-256 of the certificate of the cluster's authority. With it the
	// first connection is safe from others who answer in the cluster's place.
	Authority [sha256.Size]byte
	// Servers are the host:port of servers' xDS ports.
	Servers []string
}

// NewToken returns a token with a random secret.
func NewToken(authority *Authority, servers []string) Token {
	t := Token{Authority: [sha256.Size]byte(rotation.Pin(authority.record)), Servers: servers}
	_, _ = rand.Read(t.Secret[:]) // never fails since Go 1.24
	return t
}

// The secret of a token for a group ends with the group's creation time, in Unix seconds, and two bytes of a hash
// that tell it from a secret that is all random. Released programs accept no other room in a token.
const (
	createdAt = secretSize - 6
	checkAt   = secretSize - 2
)

// ForGroup returns the token with the creation time of its group. 96 bits of its secret stay random.
func (t Token) ForGroup(created time.Time) Token {
	binary.BigEndian.PutUint32(t.Secret[createdAt:], uint32(created.Unix()))
	check := sha256.Sum256(t.Secret[:checkAt])
	copy(t.Secret[checkAt:], check[:])
	return t
}

// GroupCreated returns the time that ForGroup was given, cut to seconds; zero for other tokens. With it a data plane
// that has not joined yet tells its group from a deleted one with the same id.
func (t Token) GroupCreated() time.Time {
	created := time.Unix(int64(binary.BigEndian.Uint32(t.Secret[createdAt:])), 0)
	// One of 65,536 random secrets has the right hash. A time in the future would then refuse every configuration.
	if t.ForGroup(created).Secret != t.Secret || time.Until(created) > 24*time.Hour {
		return time.Time{}
	}
	return created
}

// String returns the token as one word.
func (t Token) String() string {
	b := append(append([]byte{}, t.Secret[:]...), t.Authority[:]...)
	return TokenPrefix + base64.RawURLEncoding.EncodeToString(append(b, strings.Join(t.Servers, ",")...))
}

// Hash is what the cluster keeps of the secret, whose 96 or more random bits need no slow hash.
func (t Token) Hash() [sha256.Size]byte { return sha256.Sum256(t.Secret[:]) }

// ParseToken is the inverse of [Token.String].
func ParseToken(s string) (Token, error) {
	var t Token
	text, ok := strings.CutPrefix(strings.TrimSpace(s), TokenPrefix)
	if !ok {
		return t, fmt.Errorf("a join token begins with %s", TokenPrefix)
	}
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(b) < len(t.Secret)+len(t.Authority) {
		return t, errors.New("the join token is incomplete or corrupt: copy all of it")
	}
	b = b[copy(t.Secret[:], b):]
	b = b[copy(t.Authority[:], b):]
	if len(b) > 0 {
		t.Servers = strings.Split(string(b), ",")
	}
	for _, s := range t.Servers {
		if _, _, err := net.SplitHostPort(s); err != nil {
			return t, errors.New("the join token is incomplete or corrupt: copy all of it")
		}
	}
	return t, nil
}
