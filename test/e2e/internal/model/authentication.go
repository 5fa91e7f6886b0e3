package model

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
)

// finders return the consumer whose credential a request has, or nil.
var finders = map[string]func(*context, *conf) *consumer{
	"key-auth": findByKey, "basic-auth": findByPassword, "jwt-auth": findByJWT, "hmac-auth": findBySignature,
}

// authentication leaves the credential in the request: muster applies hide_credentials after the last plugin, and APISIX at once.
func authentication(plugin string) func(*context, *conf) bool {
	return func(c *context, p *conf) bool {
		found := finders[plugin](c, p)
		for i := range c.Consumers {
			if found == nil && c.Consumers[i].Username == p.AnonymousConsumer {
				found = &c.Consumers[i]
			}
		}
		if found != nil {
			c.consumer, c.Header["x-consumer-username"] = found, found.Username
		}
		return found != nil
	}
}

func multiAuth(c *context, p *conf) bool {
	for _, method := range p.AuthPlugins {
		for plugin, conf := range method {
			if authentication(plugin)(c, conf) {
				return true
			}
		}
	}
	return false
}

// openIDConnect is the plugin with bearer_only. It knows no consumers.
func openIDConnect(c *context, _ *conf) bool {
	delete(c.Header, "x-id-token")
	scheme, token, _ := strings.Cut(c.Header["authorization"], " ")
	return strings.EqualFold(scheme, "bearer") && token == ProviderToken
}

// owner returns the consumer with a credential of the plugin that matches.
func (c *context) owner(plugin string, matches func(credential *conf) bool) *consumer {
	for i, candidate := range c.Consumers {
		if credential := candidate.Plugins[plugin]; credential != nil && matches(credential) {
			return &c.Consumers[i]
		}
	}
	return nil
}

func findByKey(c *context, p *conf) *consumer {
	header, argument := cmp.Or(p.Header, "apikey"), cmp.Or(p.Query, "apikey")
	key, inHeader := c.Header[header]
	if !inHeader {
		if arguments, _ := url.ParseQuery(c.query); len(arguments[argument]) == 1 { // a repeated one is a table, and no key
			key = arguments.Get(argument)
		}
	}
	return c.owner("key-auth", func(credential *conf) bool { return credential.Key == key })
}

func findByPassword(c *context, _ *conf) *consumer {
	scheme, encoded, _ := strings.Cut(c.Header["authorization"], " ")
	decoded, _ := base64.RawStdEncoding.DecodeString(strings.TrimRight(encoded, "="))
	return c.owner("basic-auth", func(credential *conf) bool {
		return strings.EqualFold(scheme, "basic") && strings.Join(strings.Fields(string(decoded)), "") == credential.Username+":"+credential.Password
	})
}

func findByJWT(c *context, p *conf) *consumer {
	header := cmp.Or(p.Header, "authorization")
	token := cmp.Or(c.Header[header], c.variable("arg_jwt"), c.variable("cookie_jwt"))
	parts := strings.Split(strings.TrimPrefix(strings.TrimPrefix(token, "Bearer "), "bearer "), ".")
	if len(parts) != 3 || decodePart(parts[0])["alg"] != "HS256" {
		return nil
	}
	claims, now := decodePart(parts[1]), float64(time.Now().Unix())
	for _, name := range []string{"exp", "nbf"} {
		// Without claims_to_verify, the claims that the token has are verified.
		if !slices.Contains(p.ClaimsToVerify, name) && (p.ClaimsToVerify != nil || claims[name] == nil) {
			continue
		}
		at, isNumber := claims[name].(float64)
		expired := name == "exp" && at <= now
		tooEarly := name == "nbf" && at >= now
		if !isNumber || expired || tooEarly {
			return nil
		}
	}
	return c.owner("jwt-auth", func(credential *conf) bool {
		return claims["key"] == credential.Key && parts[2] == base64.RawURLEncoding.EncodeToString(Sign(credential.Secret, parts[0]+"."+parts[1]))
	})
}

// decodePart returns the JSON object in a part of a JWT, nil if it has none.
func decodePart(part string) map[string]any {
	var object map[string]any
	if text, err := base64.RawURLEncoding.DecodeString(part); err != nil || json.Unmarshal(text, &object) != nil {
		return nil
	}
	return object
}

// findBySignature knows signatures of the Date header.
func findBySignature(c *context, p *conf) *consumer {
	fields := c.regex(`^Signature keyId="(.*)",algorithm="hmac-sha256",headers="date",signature="(.*)"$`).FindStringSubmatch(c.Header["authorization"])
	date, err := http.ParseTime(c.Header["date"])
	if fields == nil || err != nil || time.Since(date).Abs().Seconds() > float64(cmp.Or(p.ClockSkew, 300)) {
		return nil
	}
	return c.owner("hmac-auth", func(credential *conf) bool {
		signature := Sign(credential.SecretKey, fields[1]+"\ndate: "+c.Header["date"]+"\n")
		return credential.KeyID == fields[1] && fields[2] == base64.StdEncoding.EncodeToString(signature)
	})
}

// Sign returns the HMAC-SHA256 of a text.
func Sign(secret, text string) []byte {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte(text))
	return mac.Sum(nil)
}
