package plugin

import (
	"fmt"
	"strings"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	apikeyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/api_key_auth/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// The shards of key-auth hold what tells callers apart, whichever plugin asks for it. What is no
// API key has one of reservedPrefixes: guarding refuses such a key from a client.
const (
	basicPrefix     = " basic/"
	anonymousPrefix = " anonymous/"
)

func reservedPrefixes() []string { return []string{basicPrefix, anonymousPrefix, jwtPrefix} }

// keySourceFilter reads the credentials where a route says that they are, so that one filter
// behind it serves every route.
const keySourceFilter = "key-source"

// The private headers in which key-source leaves them: behind `Bearer `, which Envoy takes off,
// and an API key as the client sent it. They go no further than to key-auth.
const (
	keyHeader   = wire.PrivateHeaderPrefix + "key"
	plainHeader = wire.PrivateHeaderPrefix + "key-bearer" // named so by listeners of earlier versions
	bearer      = "Bearer "

	basicHeader = wire.PrivateHeaderPrefix + "basic" // a value between two mutations
)

// credentials say what a route takes from a caller. Of several the first that a request has counts.
type credentials struct {
	keys  *keyAuthConfig
	basic *basicAuthConfig
	jwt   *jwtAuthConfig
	// anonymous is the consumer that a caller without any is taken for.
	anonymous string
	// challenge is what WWW-Authenticate tells those who are refused.
	challenge string
}

// authenticate demands credentials.
func (o *Output) authenticate(c credentials) {
	if o.PerFilter[o.filter("key-auth")] != nil {
		o.conflict = problemAt("", resource.CodeConflict, "another plugin authenticates the same requests, and API7 would require both credentials", "remove one")
		return
	}
	o.Guards = true
	o.enable("key-auth", nil)
	if c.anonymous != "" {
		o.credential(anonymousPrefix+c.anonymous, c.anonymous, "")
	}
	if c.keys != nil && c.keys.HideCredentials || c.jwt != nil && (c.jwt.HideCredentials || c.basic != nil && c.basic.HideCredentials) {
		o.need(keyHideFilter)
	}
	if c.jwt != nil {
		o.need(wire.JWTToken)
		o.need(wire.JWTSignature)
		place := map[string]*structpb.Value{
			"header": structpb.NewStringValue(strings.ToLower(c.jwt.Header)),
			"query":  structpb.NewStringValue(c.jwt.Query),
			"cookie": structpb.NewStringValue(c.jwt.Cookie),
			"claim":  structpb.NewStringValue(c.jwt.Claim),
		}
		if c.anonymous != "" {
			place["anonymous"] = structpb.NewStringValue(c.anonymous)
		}
		o.note(wire.JWTToken, map[string]*structpb.Value{"place": structpb.NewStructValue(&structpb.Struct{Fields: place})})
	}
	o.enable(keySourceFilter, &headermutationv3.HeaderMutationPerRoute{Mutations: c.source()})
}

// credential adds what a consumer is known by. field is where the configuration has it, and no
// other consumer may have the same; without a field several objects may add it.
func (o *Output) credential(key, username, field string) {
	o.add(Part{
		Plugin: "key-auth", Name: KeyShard(key), Unique: key, Field: field,
		Config: packed(&apikeyv3.ApiKeyAuth{Credentials: []*apikeyv3.Credential{{Key: key, Client: username}}}).Value,
	})
}

// source is the configuration of key-source.
func (c credentials) source() *headermutationv3.Mutations {
	m := &headermutationv3.Mutations{}
	remove := func(name string) { m.RequestMutations = append(m.RequestMutations, removal(name)) }
	add := func(name, value string, action corev3.HeaderValueOption_HeaderAppendAction) {
		m.RequestMutations = append(m.RequestMutations, addition(name, value, action))
	}
	const ifAbsent = corev3.HeaderValueOption_ADD_IF_ABSENT // a value that comes out empty adds nothing
	hide := func(header, query string) {
		// A global rule may have noted its own.
		add(wire.HideHeader, strings.ToLower(header)+"/"+query, corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD)
	}
	remove(keyHeader)
	remove(plainHeader)
	if c.keys != nil {
		add(plainHeader, "%REQ("+strings.ToLower(c.keys.Header)+")%", ifAbsent)
		add(plainHeader, "%QUERY_PARAM("+c.keys.Query+")%", ifAbsent)
		prefix := bearer
		if c.basic != nil || c.jwt != nil || c.anonymous != "" {
			prefix = fmt.Sprintf(wire.IfHeaderExpression, plainHeader, bearer)
		}
		add(keyHeader, prefix+"%REQ("+plainHeader+")%", ifAbsent)
		if c.keys.HideCredentials {
			hide(c.keys.Header, c.keys.Query)
		}
	}
	if c.basic != nil {
		if c.jwt == nil && c.anonymous == "" {
			add(keyHeader, bearer+basicPrefix+"%REQ(authorization)%", ifAbsent)
		} else {
			remove(basicHeader)
			add(basicHeader, "%CEL("+wire.BasicExpression+")%", ifAbsent)
			add(keyHeader, fmt.Sprintf(wire.IfHeaderExpression, basicHeader, bearer+basicPrefix)+"%REQ("+basicHeader+")%", ifAbsent)
			remove(basicHeader)
		}
		if c.basic.HideCredentials {
			if c.jwt == nil {
				remove("authorization")
			} else {
				hide("authorization", c.jwt.Query)
			}
		}
	}
	if c.jwt != nil { // for the scripts to run
		add(wire.TokenHeader, "-", corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD)
	}
	if c.jwt != nil && c.jwt.HideCredentials {
		hide(c.jwt.Header, c.jwt.Query)
	}
	if c.anonymous != "" && c.jwt == nil { // else the script adds it, behind its own search
		add(keyHeader, bearer+anonymousPrefix+c.anonymous, ifAbsent)
	}
	if c.challenge != "" {
		m.ResponseMutations = append(m.ResponseMutations, addition("www-authenticate", fmt.Sprintf(wire.ChallengeExpression, c.challenge), ifAbsent))
	}
	return m
}

func removal(name string) *mutationrulesv3.HeaderMutation {
	return &mutationrulesv3.HeaderMutation{Action: &mutationrulesv3.HeaderMutation_Remove{Remove: name}}
}

func addition(name, value string, action corev3.HeaderValueOption_HeaderAppendAction) *mutationrulesv3.HeaderMutation {
	return &mutationrulesv3.HeaderMutation{Action: &mutationrulesv3.HeaderMutation_Append{Append: &corev3.HeaderValueOption{
		Header: &corev3.HeaderValue{Key: name, Value: value}, AppendAction: action,
	}}}
}
