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
