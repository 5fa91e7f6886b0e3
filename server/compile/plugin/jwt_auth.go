package plugin

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	_ "embed" // the scripts
	"encoding/base64"
	"encoding/pem"
	"slices"
	"strconv"
	"strings"

	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// The scripts begin with wire.TokenScript and wire.SignatureScript.
var (
	//go:embed jwt_token.lua
	tokenScript string
	//go:embed jwt_signature.lua
	signatureScript string
	//go:embed jwt_payload.lua
	payloadScript string
	//go:embed sha256.lua
	sha256Script string
	//go:embed jwt_base64.lua
	base64Script string
	//go:embed json.lua
	jsonScript string
	//go:embed cookie.lua
	cookieScript string
	//go:embed envoy/memory.lua
	memoryScript string
	//go:embed envoy/remembered_keys.lua
	rememberedKeysScript string
	//go:embed envoy/remembered_signatures.lua
	rememberedSignaturesScript string
)

func tokenSource() string     { return tokenScript + base64Script + jsonScript + cookieScript }
func signatureSource() string { return signatureScript + sha256Script + base64Script + jsonScript }

// UseEnvoysScripts replaces scripts in a typed_per_filter_config by their forms in the folder envoy, and reports whether there were any.
// Those of jwt-auth remember verified tokens. Only Envoys may get the result: gateways reject any other text than theirs.
func UseEnvoysScripts(perFilter map[string]*anypb.Any) bool {
	texts := map[string]string{slashesScript: envoysSlashesScript, tokenSource(): tokenSource() + memoryScript + rememberedKeysScript}
	for _, text := range []string{signatureSource(), signatureSource() + payloadScript} {
		texts[text] = text + memoryScript + rememberedSignaturesScript
	}
	return replaceScripts(perFilter, texts)
}

// jwtPrefix begins the keys under which the shards of key-auth have consumers by their tokens' claim.
const jwtPrefix = " jwt/"

// jwtAuth finds a token's consumer as key-auth finds that of an API key, so a changed one costs a
// shard. Envoy's jwt_authn would need all consumers' keys in one filter. What a shard names is not
// just the consumer: see wire.SignatureScript.
func jwtAuth() Plugin {
	return Plugin{
		Name: "jwt-auth",
		Text: `Requires a JSON Web Token (JWT) signed by a consumer. The token is read from the header (with or without the
"Bearer " prefix), the query parameter or the cookie, and identifies the consumer's key in a claim. Other
requests get 401 with the body "Client authentication failed."

The consumer's name is sent upstream in X-Consumer-Username. A token's alg must be the consumer's algorithm, and
its exp and nbf must be numbers if it has them. A request that repeats the header or the parameter gets 401.

For HS384, HS512, PS256, PS384, PS512 and EdDSA,
Envoy needs [an agent](../operate/agent-plugins.md); without one it responds with 503 to the tokens of such consumers.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      jwt-auth: {}
    routes:
      - {name: orders, uris: [/orders/*]}
consumers:
  - username: alice
    credentials:
      - {name: main, type: jwt-auth, config: {key: alice-key, secret: a-long-random-text}}`,
		Position: rewriteAt(130),
		Inspects: beforeRewrites,
		Phase:    Authentication,
		Schemas: Schemas{}.on(`{
			"type": "object",
			"properties": {
				"header": {"type": "string", "default": "authorization", "minLength": 1, "description": "The header that contains the token."},
				"query": {"type": "string", "default": "jwt", "minLength": 1, "description": "The query parameter to use if the header is missing."},
				"cookie": {"type": "string", "default": "jwt", "minLength": 1, "description": "The cookie to use if both are missing."},
				"key_claim_name": {"type": "string", "default": "key", "minLength": 1, "description": "The claim that contains the consumer's key."},
				"hide_credentials": {"type": "boolean", "default": false, "description": "Whether the token is removed before the request goes upstream."},
				"realm": {"type": "string", "default": "jwt", "pattern": "`+realmPattern+`", "description": "The realm in the WWW-Authenticate header of rejections."},
				"anonymous_consumer": `+anonymousSchema+`,
				"claims_to_verify": {"type": "array", "items": {"type": "string", "enum": ["exp", "nbf"]}, "description": "The claims that a token must have. Both are verified whenever a token has them."},
				"store_in_ctx": {"description": "If true, [Lua code](../traffic/lua.md) of the same owner gets the verified token's payload as ctx.jwt_auth_payload."}
			}
		}`, resource.WhereService, resource.WhereRoute).on(`{"x-unsupported": "put it on services"}`, resource.WhereGlobalRule).on(`{
			"type": "object",
			"properties": {
				"key": {"type": "string", "x-secret": true, "pattern": "^[^\"\\\\\\x00-\\x1f\\x7f]+$", "description": "The value of the key claim in tokens. Must be unique among the group's consumers."},
				"algorithm": {"type": "string", "x-secret": true, "default": "HS256", "enum": ["HS256", "HS384", "HS512", "RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "EdDSA"], "description": "The signing algorithm."},
				"secret": {"type": "string", "minLength": 1, "x-secret": true, "description": "The signing secret, for HS256, HS384 and HS512."},
				"base64_secret": {"type": "boolean", "default": false, "description": "Whether secret is encoded in base64."},
				"public_key": {"type": "string", "x-secret": true, "description": "The public key in PEM, for the other algorithms."},
				"lifetime_grace_period": {"type": "integer", "default": 0, "minimum": 0, "maximum": 86400, "description": "Allowed clock skew for exp and nbf, in seconds."},
				"private_key": {"x-unused": true},
				"exp": {"x-unused": true}
			},
			"required": ["key"]
		}`, resource.WhereConsumer, resource.WhereCredential),
		Check: func(config Config) resource.Problems {
			if config.where == resource.WhereConsumer || config.where == resource.WhereCredential {
				return checkTokenKey(config)
			}
			return checkTokenPlaces(config)
		},
		CheckNew: func(config Config) resource.Problems {
			if resource.IsReference(config.GetFields()["secret"].GetStringValue()) {
				return unresolved("secret")
			}
			return slices.Concat(checkAnonymous(config), checkRequiredClaims(config), checkStore(config))
		},
		Filters: []Filter{
			{Name: wire.JWTToken, Config: scripted(), Common: script(tokenSource(), nil), When: wire.TokenHeader, Before: "key-auth"},
			{Name: wire.JWTSignature, Config: scripted(), Common: script(signatureSource()+payloadScript, nil), When: wire.TokenHeader},
		},
		Compile: func(out *Output, config Config) {
			var c jwtAuthConfig
			config.decode(&c)
			out.authenticate(credentials{jwt: &c, anonymous: c.Anonymous, challenge: challenge("Bearer", c.Realm)})
		},
		Identify: func(out *Output, username string, config Config) {
			c := jwtConsumerOf(config)
			verifier, _ := c.verifier()
			known := strings.Join([]string{username, c.Algorithm, strconv.Itoa(c.Grace), base64.RawURLEncoding.EncodeToString(verifier)}, " ")
			out.credential(jwtPrefix+c.Key, known, "jwt-auth.key")
			out.need(wire.JWTToken)
			out.need(wire.JWTSignature)
			if c.needsAgent() { // the script passes the key along; this has `dp status` name Envoys without an agent
				out.deliver("jwt-auth", out.owner.String(), struct{}{})
			}
		},
	}
}

// jwtAuthConfig says where a request has its token.
type jwtAuthConfig struct {
	Header          string   `json:"header"`
	Query           string   `json:"query"`
	Cookie          string   `json:"cookie"`
	Claim           string   `json:"key_claim_name"`
	HideCredentials bool     `json:"hide_credentials"`
	Anonymous       string   `json:"anonymous_consumer"`
	Realm           string   `json:"realm"`
	Required        []string `json:"claims_to_verify"`
	// Store has no type, because stored objects may have any value.
	Store any `json:"store_in_ctx"`
}

func (c *jwtAuthConfig) requiredList() *structpb.ListValue {
	list := &structpb.ListValue{}
	for _, name := range c.Required {
		list.Values = append(list.Values, structpb.NewStringValue(name))
	}
	return list
}

// checkRequiredClaims warns of a claim that API7 would ignore because only the other one is listed.
func checkRequiredClaims(config Config) resource.Problems {
	var c jwtAuthConfig
	config.decode(&c)
	for _, name := range []string{"exp", "nbf"} {
		if len(c.Required) > 0 && !slices.Contains(c.Required, name) {
			return difference("claims_to_verify", name+" is verified too if a token has it; API7 ignores claims that are not listed", "")
		}
	}
	return nil
}

func checkStore(config Config) resource.Problems {
	store := config.GetFields()["store_in_ctx"]
	if _, boolean := store.AsInterface().(bool); store == nil || boolean {
		return nil
	}
	return difference("store_in_ctx", "has no effect, because it is not a boolean; APISIX refuses it", "write true or false, without quotes")
}

func checkTokenPlaces(config Config) resource.Problems {
	var c jwtAuthConfig
	config.decode(&c)
	if !plainName.MatchString(c.Header) || reservedName.MatchString(c.Header) {
		return problemAt("header", resource.CodeInvalid, "this header cannot be used for the token", "a name may contain letters, digits, - and _, and must not be Host or begin with x-muster-")
	}
	return nil
}

// jwtConsumer is what a consumer's tokens are known by.
type jwtConsumer struct {
	Key       string `json:"key"`
	Algorithm string `json:"algorithm"`
	Secret    string `json:"secret"`
	Base64    bool   `json:"base64_secret"`
	PublicKey string `json:"public_key"`
	Grace     int    `json:"lifetime_grace_period"`
}

func jwtConsumerOf(config Config) (c jwtConsumer) {
	config.decode(&c)
	return c
}

// needsAgent reports whether Envoy's script leaves the algorithm to the agent.
func (c *jwtConsumer) needsAgent() bool {
	return c.Algorithm != "HS256" && !strings.HasPrefix(c.Algorithm, "RS") && !strings.HasPrefix(c.Algorithm, "ES")
}

// keyKind names the kind of public key that the algorithm needs.
func (c *jwtConsumer) keyKind() string {
	return cmp.Or(map[string]string{"ES256": "P-256", "ES384": "P-384", "ES512": "P-521", "EdDSA": "Ed25519"}[c.Algorithm], "RSA")
}

func kindOfKey(key any) string {
	switch key := key.(type) {
	case *rsa.PublicKey:
		return "RSA"
	case *ecdsa.PublicKey:
		return key.Params().Name
	case ed25519.PublicKey:
		return "Ed25519"
	}
	return ""
}

// verifier returns the secret, or the public key in DER, or what is wrong with it.
func (c *jwtConsumer) verifier() ([]byte, resource.Problems) {
	if strings.HasPrefix(c.Algorithm, "HS") {
		secret := []byte(c.Secret)
		if c.Base64 {
			var err error
			if secret, err = base64.StdEncoding.DecodeString(c.Secret); err != nil {
				return nil, problemAt("secret", resource.CodeInvalid, "is not valid base64", "remove base64_secret if it is plain text")
			}
		}
		if len(secret) == 0 {
			return nil, problemAt("secret", resource.CodeRequired, "is required for "+c.Algorithm, "set it: unlike API7, muster does not generate one")
		}
		return secret, nil
	}
	wrong := problemAt("public_key", resource.CodeInvalid, "is not a PEM "+c.keyKind()+" public key", "it must begin with -----BEGIN PUBLIC KEY-----")
	block, _ := pem.Decode([]byte(strings.TrimSpace(c.PublicKey)))
	if block == nil {
		return nil, wrong
	}
	key, err := x509.ParsePKIXPublicKey(block.Bytes)
	if err != nil || kindOfKey(key) != c.keyKind() {
		return nil, wrong
	}
	return block.Bytes, nil
}

func checkTokenKey(config Config) resource.Problems {
	c := jwtConsumerOf(config)
	_, problems := c.verifier()
	return problems
}

// replaceScripts replaces each script in a typed_per_filter_config for which by has another text, and reports whether there were any.
func replaceScripts(perFilter map[string]*anypb.Any, by map[string]string) (replaced bool) {
	for name, config := range perFilter {
		lua := &luav3.LuaPerRoute{}
		if !config.MessageIs(lua) || config.UnmarshalTo(lua) != nil {
			continue
		}
		if text, ok := by[lua.GetSourceCode().GetInlineString()]; ok {
			perFilter[name], replaced = packed(script(text, lua.GetFilterContext())), true
		}
	}
	return replaced
}
