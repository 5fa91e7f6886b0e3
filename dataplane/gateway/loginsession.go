package gateway

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
)

// sessionKey signs and encrypts the cookies of a session, as Envoy does: by HMAC-SHA256, and by AES-256-CBC
// with a random first block.
type sessionKey string

func (k sessionKey) sign(text string) string {
	m := hmac.New(sha256.New, []byte(k))
	m.Write([]byte(text))
	return base64.StdEncoding.EncodeToString(m.Sum(nil))
}

func (k sessionKey) signed(signature, text string) bool {
	return hmac.Equal([]byte(signature), []byte(k.sign(text)))
}

func (k sessionKey) cipher() cipher.Block {
	key := sha256.Sum256([]byte(k))
	block, _ := aes.NewCipher(key[:]) // the length is right
	return block
}

func (k sessionKey) encrypt(text string) string {
	padding := aes.BlockSize - len(text)%aes.BlockSize
	out := make([]byte, aes.BlockSize, aes.BlockSize+len(text)+padding)
	_, _ = rand.Read(out) // never fails
	out = append(append(out, text...), bytes.Repeat([]byte{byte(padding)}, padding)...)
	cipher.NewCBCEncrypter(k.cipher(), out[:aes.BlockSize]).CryptBlocks(out[aes.BlockSize:], out[aes.BlockSize:])
	return base64.RawURLEncoding.EncodeToString(out)
}

var errEncrypted = errors.New("is not encrypted with this key")

func (k sessionKey) decrypt(text string) (string, error) {
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(b) < 2*aes.BlockSize || len(b)%aes.BlockSize != 0 {
		return "", errEncrypted
	}
	plain := b[aes.BlockSize:]
	cipher.NewCBCDecrypter(k.cipher(), b[:aes.BlockSize]).CryptBlocks(plain, plain)
	padding := int(plain[len(plain)-1])
	if padding == 0 || padding > aes.BlockSize || !bytes.Equal(plain[len(plain)-padding:], bytes.Repeat([]byte{byte(padding)}, padding)) {
		return "", errEncrypted
	}
	out := string(plain[:len(plain)-padding])
	if strings.ContainsFunc(out, func(r rune) bool { return r < ' ' || r > '~' }) {
		return "", errEncrypted
	}
	return out, nil
}

// cookieList are the cookies of a request, in order.
type cookieList [][2]string

func parseCookies(lines []string) cookieList {
	var out cookieList
	for name, value := range catalog.RawCookies(lines) {
		out = append(out, [2]string{name, value})
	}
	return out
}

func (l cookieList) get(name string) string {
	for _, c := range l {
		if c[0] == name {
			return c[1]
		}
	}
	return ""
}

// set replaces a cookie. An empty value removes it.
func (l *cookieList) set(name, value string) {
	out := (*l)[:0:0]
	for _, c := range *l {
		if c[0] != name {
			out = append(out, c)
		}
	}
	if value != "" {
		out = append(out, [2]string{name, value})
	}
	*l = out
}

// removeFlow removes the cookies of logins, which have an ID behind their name.
func (l *cookieList) removeFlow(name string) {
	out := (*l)[:0:0]
	for _, c := range *l {
		if c[0] != name && !strings.HasPrefix(c[0], name+".") {
			out = append(out, c)
		}
	}
	*l = out
}

func (l cookieList) String() string {
	parts := make([]string, len(l))
	for i, c := range l {
		parts[i] = c[0] + "=" + c[1]
	}
	return strings.Join(parts, "; ")
}
