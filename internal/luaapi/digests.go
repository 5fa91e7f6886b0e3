package luaapi

import (
	"crypto/hmac"
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"encoding/hex"
	"hash"
	"hash/crc32"
	"strings"

	"github.com/musterhq/muster/internal/lua"
)

// anyText returns the first argument as nginx's functions take it: nil is empty, and other values go through tostring.
func (r *Request) anyText(args values) string {
	if lua.Arg(args, 0) == nil {
		return ""
	}
	text := r.s.ToString(args[0])
	r.read(len(text))
	return text
}

func (r *Request) hashText(h hash.Hash, text string) {
	r.s.Step(16 + len(text)/4)
	r.s.Alloc(64 + len(text))
	h.Write([]byte(text))
}

func digestText(h hash.Hash, inHex bool) values {
	if inHex {
		return values{hex.EncodeToString(h.Sum(nil))}
	}
	return values{string(h.Sum(nil))}
}

func digest(algorithm func() hash.Hash, inHex bool) native {
	return func(r *Request, args values) values {
		h := algorithm()
		r.hashText(h, r.anyText(args))
		return digestText(h, inHex)
	}
}

func (r *Request) newHMAC(algorithm func() hash.Hash, key string) hash.Hash {
	r.s.Step(64 + len(key)/4)
	r.s.Alloc(1024 + len(key))
	return hmac.New(algorithm, []byte(key))
}

func hmacSHA1(r *Request, args values) values {
	h := r.newHMAC(sha1.New, r.text(args, 0))
	r.hashText(h, r.text(args, 1))
	return digestText(h, false)
}

func checksum(r *Request, args values) values {
	h := crc32.NewIEEE()
	r.hashText(h, r.s.OptString(args, 0, ""))
	return values{float64(h.Sum32())}
}

func newSHA256(r *Request, _ values) values { return values{r.object("resty.sha256", sha256.New())} }

// newHMACObject takes a constant of resty.hmac.ALGOS, which is the size of the digest.
func newHMACObject(r *Request, args values) values {
	algorithm := map[int]func() hash.Hash{md5.Size: md5.New, sha1.Size: sha1.New, sha256.Size: sha256.New, sha512.Size: sha512.New}[r.s.OptInt(args, 2, md5.Size)]
	if algorithm == nil {
		r.s.Raise("the algorithm must be one of hmac.ALGOS")
	}
	return values{r.object("resty.hmac", r.newHMAC(algorithm, r.text(args, 1)))}
}

func hashUpdate(r *Request, args values) values {
	r.hashText(receiver[hash.Hash](r, args), r.text(args, 1))
	return values{true}
}

func hashFinal(r *Request, args values) values {
	h := receiver[hash.Hash](r, args)
	r.hashText(h, r.s.OptString(args, 1, ""))
	return digestText(h, lua.Truthy(lua.Arg(args, 2)))
}

func hashReset(r *Request, args values) values {
	r.s.Step(16)
	receiver[hash.Hash](r, args).Reset()
	return values{true}
}

func toHex(r *Request, args values) values {
	text := r.text(args, 0)
	r.write(2 * len(text))
	return values{hex.EncodeToString([]byte(text))}
}

func (r *Request) encodeBase64(encoding *base64.Encoding, text string) values {
	r.write(encoding.EncodedLen(len(text)))
	return values{encoding.EncodeToString([]byte(text))}
}

// decodeBase64 ignores what follows the first =, as nginx does. It gives nil for an invalid text.
func (r *Request) decodeBase64(encoding *base64.Encoding, text string) lua.Value {
	r.write(len(text))
	text, _, _ = strings.Cut(text, "=")
	decoded, err := encoding.DecodeString(text)
	if err != nil || strings.ContainsAny(text, "\r\n") { // package base64 skips these
		return nil
	}
	return string(decoded)
}

func encodeBase64(r *Request, args values) values {
	if lua.Truthy(lua.Arg(args, 1)) {
		return r.encodeBase64(base64.RawStdEncoding, r.anyText(args))
	}
	return r.encodeBase64(base64.StdEncoding, r.anyText(args))
}

func decodeBase64(r *Request, args values) values {
	return values{r.decodeBase64(base64.RawStdEncoding, r.text(args, 0))}
}

const noString = "must provide a string"

func encodeBase64URL(r *Request, args values) values {
	if lua.Arg(args, 0) == nil {
		return values{nil, noString}
	}
	return r.encodeBase64(base64.RawURLEncoding, r.text(args, 0))
}

func decodeBase64URL(r *Request, args values) values {
	if lua.Arg(args, 0) == nil {
		return values{nil, noString}
	}
	if decoded := r.decodeBase64(base64.RawURLEncoding, r.text(args, 0)); decoded != nil {
		return values{decoded}
	}
	return values{nil, "invalid input"}
}
