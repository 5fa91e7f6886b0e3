package plugin

import (
	"fmt"
	"slices"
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
)

// credentials say what a route takes from a caller. Of several that a request has, only the first counts.
type credentials struct {
	keys  *keyAuthConfig
	basic *basicAuthConfig
	jwt   *jwtAuthConfig
	// order names the plugins, the first first. Without it that is key-auth, basic-auth, jwt-auth.
	order []string
	// anonymous is the consumer that a caller without any is taken for.
	anonymous string
	// challenge is what WWW-Authenticate tells those who are refused.
	challenge string
	// shared is set if the expressions are in the filter: see shareExpressions.
	shared bool
}

// unclearKey returns the format of what spoils a key in the query: see wire.UnclearKeyHeader. The filter writes that header for
// the route's parameter, so a global rule needs an expression of its own.
func (c credentials) unclearKey() string {
	if c.shared {
		return "%REQ(" + wire.UnclearKeyHeader + ")%"
	}
	return "%CEL(request.query.matches(r'" + c.keys.unclearPattern() + "') ? '" + wire.UnclearKey + "' : '')%"
}

// usualKeySource is the configuration of key-source itself, which serves key-auth with its defaults.
func usualKeySource() *headermutationv3.HeaderMutation {
	m := credentials{keys: &keyAuthConfig{Header: usualKeyName, Query: usualKeyName, HideCredentials: true}, shared: true}.source()
	unclear := addition(wire.UnclearKeyHeader, "%CEL("+wire.UnclearKeyExpression+")%", corev3.HeaderValueOption_ADD_IF_ABSENT)
	m.RequestMutations[0] = unclear // in place of the removal of what this configuration notes
	return &headermutationv3.HeaderMutation{Mutations: m}
}

// precedes reports whether order lists both plugins, a before b.
func (c credentials) precedes(a, b string) bool {
	at := slices.Index(c.order, a)
	return at >= 0 && at < slices.Index(c.order, b)
}

// basicOnly reports whether every request must have basic credentials.
func (c credentials) basicOnly() bool {
	return c.basic != nil && c.keys == nil && c.jwt == nil && c.anonymous == ""
}

const twoAuthentications = "another plugin authenticates the same requests, and API7 would require both credentials"

// authenticates reports whether an earlier plugin demands credentials. One filter checks them, so a
// second plugin would not be enforced.
func (o *Output) authenticates() bool { return o.PerFilter[o.filter("key-auth")] != nil }

// authenticate demands credentials.
func (o *Output) authenticate(c credentials) {
	if o.authenticates() {
		o.conflict = problemAt("", resource.CodeConflict, twoAuthentications, "remove one")
		return
	}
	o.enable("key-auth", nil)
	if c.anonymous != "" {
		guest := credentialPart(anonymousPrefix+c.anonymous, c.anonymous, "")
		guest.Anonymous = c.anonymous
		o.add(guest)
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
		if c.jwt.HideCredentials {
			place["hide"] = structpb.NewBoolValue(true)
		}
		for _, other := range []string{"key-auth", "basic-auth"} {
			if c.precedes("jwt-auth", other) {
				place["before "+other] = structpb.NewBoolValue(true)
			}
		}
		if len(c.jwt.Required) > 0 {
			place["required"] = structpb.NewListValue(c.jwt.requiredList())
		}
		o.note(wire.JWTToken, map[string]*structpb.Value{"place": structpb.NewStructValue(&structpb.Struct{Fields: place})})
		if c.jwt.Store == true {
			o.storeClaims()
		}
	}
	if c.shared = !o.global(); c.shared {
		o.shareExpressions(c)
	}
	o.enable(keySourceFilter, &headermutationv3.HeaderMutationPerRoute{Mutations: c.source()})
}

// basicFormat gives a request's Authorization as the shards have it, and nothing for other schemes.
const basicFormat = "%CEL(" + wire.AnyCaseBasicExpression + ")%"

// shareExpressions adds the expressions that write wire.BasicHeader and the challenge to key-source, and
// their parameters to the route. Routes share them because Envoy builds every route again when one changes.
func (o *Output) shareExpressions(c credentials) {
	const ifAbsent = corev3.HeaderValueOption_ADD_IF_ABSENT
	share := func(key string, m *headermutationv3.Mutations) {
		o.add(Part{Plugin: FixedPart, Name: keySourceFilter, Unique: key, Config: packed(&headermutationv3.HeaderMutation{Mutations: m}).Value})
	}
	if c.basic != nil {
		share("basic", &headermutationv3.Mutations{
			RequestMutations: []*mutationrulesv3.HeaderMutation{addition(wire.BasicHeader, basicFormat, ifAbsent)},
		})
	}
	if o.plugin == "basic-auth" && c.anonymous != "" { // chains without PortKey would take every caller for that consumer
		o.requireState([]string{PortKey})
	}
	if c.keys != nil && c.keys.Query != usualKeyName {
		o.note(wire.KeyQuery, map[string]*structpb.Value{"name": structpb.NewStringValue(c.keys.Query), "pattern": structpb.NewStringValue(c.keys.unclearPattern())})
	}
	// An empty challenge is noted too where the expression would give a default.
	usual := c.challenge == wire.KeyChallenge && c.basic == nil
	if !usual && (!c.basicOnly() || c.challenge != wire.BasicChallenge) {
		o.note(wire.Credentials, map[string]*structpb.Value{wire.ChallengeKey: structpb.NewStringValue(c.challenge)})
	}
	if c.challenge != "" {
		share(wire.ChallengeKey, &headermutationv3.Mutations{
			ResponseMutations: []*mutationrulesv3.HeaderMutation{addition("www-authenticate", "%CEL("+wire.RefusalChallengeExpression+")%", ifAbsent)},
		})
	}
}

// credential adds what a consumer is known by. field is where the configuration has it, and no
// other consumer may have the same; without a field several objects may add it.
func (o *Output) credential(key, username, field string) {
	o.add(credentialPart(key, username, field))
}

func credentialPart(key, username, field string) Part {
	return Part{
		Plugin: "key-auth", Name: KeyShard(key), Unique: key, Field: field,
		Config: packed(&apikeyv3.ApiKeyAuth{Credentials: []*apikeyv3.Credential{{Key: key, Client: username}}}).Value,
	}
}

// source is the configuration of key-source.
func (c credentials) source() *headermutationv3.Mutations {
	m := &headermutationv3.Mutations{}
	remove := func(name string) { m.RequestMutations = append(m.RequestMutations, removal(name)) }
	add := func(name, value string, action corev3.HeaderValueOption_HeaderAppendAction) {
		m.RequestMutations = append(m.RequestMutations, addition(name, value, action))
	}
	const ifAbsent = corev3.HeaderValueOption_ADD_IF_ABSENT // a value that comes out empty adds nothing
	// prefix puts a text before a header, if the request has it.
	prefix := func(header, text string) {
		add(header, text+"%REQ("+header+")%", corev3.HeaderValueOption_OVERWRITE_IF_EXISTS)
	}
	remove(queryNote) // the filter's own configuration has noted the usual parameter
	// Envoy builds each mutation of each route again when any route changes, so the usual case has few.
	short := c.shared && c.basicOnly()
	if !short {
		remove(keyHeader)
	}
	remove(plainHeader)
	if c.keys != nil {
		header, parameter := strings.ToLower(c.keys.Header), "%QUERY_PARAM("+c.keys.Query+")%"
		// The alternative counts only if the header is missing, not if it is empty.
		add(keyHeader, c.unclearKey()+parameter, ifAbsent)
		add(plainHeader, "%REQ("+header+"?"+keyHeader+")%", ifAbsent)
		if note := queryNote; c.keys.HideCredentials {
			if !c.shared {
				note = ruleQueryNote
			}
			m.RequestMutations = append(m.RequestMutations, noteQuery(note, c.keys.Query)...)
		}
		remove(keyHeader)
		switch key := "%REQ(" + plainHeader + ")%"; {
		case c.basic == nil && c.jwt == nil && c.anonymous == "":
			add(keyHeader, bearer+key, ifAbsent)
		case c.shared:
			add(keyHeader, key, ifAbsent)
			prefix(keyHeader, bearer)
		default:
			add(keyHeader, fmt.Sprintf(wire.IfHeaderExpression, plainHeader, bearer)+key, ifAbsent)
		}
	}
	if c.basic != nil {
		action := ifAbsent
		if c.precedes("basic-auth", "key-auth") {
			action = corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD
		}
		switch alone := c.jwt == nil && c.anonymous == "" && action == ifAbsent; {
		case c.shared && alone: // the filter loses its expression shortly before the last such route is gone
			if short {
				action = corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD
			}
			add(keyHeader, wire.BasicKeyPrefix+"%REQ("+wire.BasicHeader+"?authorization)%", action)
		case c.shared:
			prefix(wire.BasicHeader, bearer+basicPrefix)
			add(keyHeader, "%REQ("+wire.BasicHeader+")%", action)
			remove(wire.BasicHeader)
		case alone:
			add(keyHeader, bearer+basicPrefix+basicFormat, ifAbsent)
		default:
			remove(wire.BasicHeader)
			add(wire.BasicHeader, basicFormat, ifAbsent)
			add(keyHeader, fmt.Sprintf(wire.IfHeaderExpression, wire.BasicHeader, bearer+basicPrefix)+"%REQ("+wire.BasicHeader+")%", action)
			remove(wire.BasicHeader)
		}
	}
	if c.jwt != nil { // for the scripts to run
		add(wire.TokenHeader, "-", corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD)
	}
	if c.anonymous != "" && c.jwt == nil { // else the script adds it, behind its own search
		add(keyHeader, bearer+anonymousPrefix+c.anonymous, ifAbsent)
	}
	if c.challenge != "" && !c.shared {
		value := "%CEL(" + wire.Unauthenticated + " ? '" + c.challenge + "' : '')%"
		m.ResponseMutations = append(m.ResponseMutations, addition("www-authenticate", value, ifAbsent))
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
