package e2e

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/testcert"
	"github.com/musterhq/muster/resource"
	builtin "github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/test/e2e/internal/model"
)

// This file makes the configuration and the requests of TestSecrets_NoneLeaves, from the list of plugins and their schemas.

type jsonObject = map[string]any

// unplantable are the fields that schemas mark as secret, and that cannot hold an arbitrary text beside the others.
var unplantable = map[string]string{
	"jwt-auth.algorithm":           "has a few fixed values",
	"jwt-auth.public_key":          "excludes secret",
	"htpasswd-auth.users.hash":     "must be a hash; leakConfig plants it",
	"response-rewrite.headers.add": "clients are meant to get it, and viewers do unless the header's name suggests a secret",
}

// secretUses are the fields without which a plugin would not use its secrets. PORT is that of the plugin's service.
var secretUses = map[string]string{
	"limit-count": `{policy: redis, redis_host: 127.0.0.1, redis_port: PORT, redis_timeout: 50, allow_degradation: true}`,
	"openid-connect": `{bearer_only: false, client_id: shop, jwks_uri: "http://127.0.0.1:PORT/keys",
		authorization_endpoint: "http://127.0.0.1:PORT/login", token_endpoint: "http://127.0.0.1:PORT/token"}`,
	"opentelemetry": `{sampler: {name: always_on}}`,
}

// The example of Apache's documentation.
const (
	apachePassword = "myPassword"
	apacheHash     = "$apr1$r31.....$HqJZimcKQFAMYayBlzkrA/"
)

// leakRequest is a request with a caller's credential.
type leakRequest struct {
	route, query string
	header       http.Header
	// status is 0 if any will do.
	status int
}

// observesRequests reports whether a plugin sends entries or spans. The test puts those into a global rule.
func observesRequests(p builtin.Plugin) bool {
	return p.Watches && (catalog.PluginNamed(p.Name).Phase == catalog.Log || p.Name == "zipkin" || p.Name == builtin.OpenTelemetry)
}

// leakConfig returns a group's file with every plugin and every secret field, and requests for all its routes.
func (s *leakSite) leakConfig() (jsonObject, []leakRequest) {
	credentials, rules, metadata := jsonObject{}, jsonObject{}, jsonObject{}
	for _, p := range builtin.All() {
		if schema := p.Schemas[resource.WhereCredential]; schema != nil && catalog.PluginNamed(p.Name).Is(catalog.Credential) {
			credentials[p.Name] = s.plantIn(jsonObject{}, schema, ofCaller, p.Name)
		}
	}
	callers := s.callersOf(credentials)
	var routes []any
	var requests []leakRequest
	addRoute := func(id string, plugins jsonObject, asking []leakRequest) {
		routes = append(routes, jsonObject{"id": id, "uri": "/" + id + "/*", "upstream_id": "node", "plugins": plugins})
		for _, r := range asking {
			r.route = id
			requests = append(requests, r)
		}
	}
	mirror := jsonObject{"host": "http://" + loopback(s.peer(toMirror, "").port)}
	for _, p := range builtin.All() {
		config := s.plantIn(s.usualConfig(p.Name), p.Schemas[resource.WhereRoute], p.Name, p.Name)
		switch {
		case observesRequests(p):
			rules[p.Name] = config
		case callers[p.Name] != nil:
			addRoute(p.Name, jsonObject{p.Name: config, "proxy-mirror": mirror}, callers[p.Name])
		case catalog.PluginNamed(p.Name).Is(catalog.Authenticates):
			s.t.Errorf("callersOf has no requests for %s", p.Name)
		default:
			key := callers["key-auth"][0]
			key.status = 0
			addRoute(p.Name, jsonObject{p.Name: config, "key-auth": jsonObject{}}, []leakRequest{key})
		}
	}
	addRoute("named-key", jsonObject{"key-auth": jsonObject{"header": "X-Badge", "query": "badge"}, "proxy-mirror": mirror}, callers["named-key"])
	addRoute("named-token", jsonObject{"jwt-auth": jsonObject{"header": "X-Ticket", "query": "ticket", "cookie": "ticket"}}, callers["named-token"])

	collector := jsonObject{"collector": jsonObject{"address": loopback(s.peer(builtin.OpenTelemetry, "").port)}}
	for _, p := range builtin.All() {
		config := jsonObject{}
		if p.Name == builtin.OpenTelemetry {
			config = collector
		}
		if schema := p.Schemas[resource.WhereMetadata]; schema != nil && len(s.plantIn(config, schema, p.Name, p.Name+" metadata")) > 0 {
			metadata[p.Name] = config
		}
	}
	s.plantValue("htpasswd-auth", "htpasswd-auth.users.hash", apacheHash)
	client := jsonObject{"id": "client", "scheme": "https", "nodes": jsonObject{"127.0.0.1:1": 1}, "tls": s.plantedPair(jsonObject{"verify": false}, "client_")}
	return jsonObject{
		"routes": routes, "global_rules": rules, "plugin_metadata": metadata, "upstreams": []any{s.nodeUpstream(), client},
		"custom_plugins": []any{jsonObject{"id": "own", "source": ownPlugin, "env": jsonObject{"REGION": s.plant("", "a custom plugin's env")}}},
		"consumers":      []any{jsonObject{"username": "alice", "plugins": credentials}},
		"ssls":           []any{s.plantedPair(jsonObject{"id": "shop", "snis": []string{"shop.test"}}, "")},
	}, requests
}

func (s *leakSite) nodeUpstream() jsonObject {
	probe := jsonObject{
		"http_path":   "/up?key=" + s.plant(toNode, "a probe's key") + "&sig=" + s.plant(toNode, "a probe's second key"),
		"req_headers": []string{"Authorization: " + s.plant(toNode, "a probe's header")},
	}
	return jsonObject{"id": "node", "nodes": jsonObject{loopback(s.peer(toNode, "").port): 1}, "checks": jsonObject{"active": probe}}
}

// plantedPair adds a certificate and its private key to an object, in fields whose names have a prefix.
func (s *leakSite) plantedPair(to jsonObject, prefix string) jsonObject {
	pair := testcert.New(s.t, 1000*time.Hour, "shop.test", "shop.test")
	to[prefix+"cert"], to[prefix+"key"] = pair.Cert, pair.Key
	s.plantValue("", "the private "+prefix+"key", strings.Split(pair.Key, "\n")[2])
	return to
}

const ownPlugin = `return {name = "own", version = 1, priority = 1, schema = {type = "object"}, access = function() end}`

// portPlaceholder matches the ports in testdata/everything.yaml.
var portPlaceholder = regexp.MustCompile(`\$store\((\w+)\)|\$(?:[abc]|idp)\b|NODE|PORT`)

// usualConfig returns a plugin's configuration in testdata/everything.yaml, which has every plugin, with a service of its own.
func (s *leakSite) usualConfig(name string) jsonObject {
	decode := func(text string, to any) {
		text = strings.NewReplacer("ROUND", "1", "FLIP", "false", "$$", "$").Replace(text)
		text = portPlaceholder.ReplaceAllStringFunc(text, func(found string) string {
			return fmt.Sprint(s.peer(name, portPlaceholder.FindStringSubmatch(found)[1]).port)
		})
		s.check(yaml.Unmarshal([]byte(text), to))
	}
	file, err := os.ReadFile("testdata/everything.yaml")
	s.check(err)
	line := regexp.MustCompile(`(?m)^  - \{name: ` + name + `, .*? (plugins: .*)\}$`).FindSubmatch(file)
	if line == nil {
		s.t.Fatalf("testdata/everything.yaml has no route for %s", name)
	}
	var route struct{ Plugins map[string]jsonObject }
	decode(string(line[1]), &route)
	config, uses := route.Plugins[name], jsonObject{}
	decode(secretUses[name], &uses)
	maps.Copy(config, uses)
	maps.DeleteFunc(config, func(field string, _ any) bool {
		return slices.Contains([]string{"_meta", "hide_credentials", "anonymous_consumer"}, field)
	})
	switch name {
	case "affinity-cookie": // needs another upstream
		config["_meta"] = jsonObject{"disable": true}
	case "multi-auth":
		config["auth_plugins"] = []any{jsonObject{"key-auth": jsonObject{}}, jsonObject{"basic-auth": jsonObject{}}}
	case "htpasswd-auth":
		config["users"] = []any{jsonObject{"username": "myName", "hash": apacheHash}}
	case "hmac-auth":
		delete(config, "clock_skew")
	}
	return config
}

// plantIn gives every secret field of a configuration a value of its own, and a uri several. It returns the configuration.
func (s *leakSite) plantIn(config jsonObject, schema *builtin.Schema, owner, path string) jsonObject {
	for _, name := range slices.Sorted(maps.Keys(schema.Properties)) {
		field, at := schema.Properties[name], path+"."+name
		uri, isText := config[name].(string)
		switch {
		case unplantable[at] != "" || field.Unsupported != "" || field.Unused:
		case field.Secret && field.Values != nil:
			config[name] = jsonObject{"X-Vendor": s.plant(owner, at)}
		case field.Secret:
			config[name] = s.plant(owner, at)
		case name == "uri" && isText:
			if catalog.PluginNamed(owner).Phase == catalog.Log {
				uri = strings.Replace(uri, "://", "://"+s.plant(owner, at+", its user")+"@", 1)
			}
			config[name] = uri + "?token=" + s.plant(owner, at+", its token") + "&sig=" + s.plant(owner, at+", its signature")
		case !hasSecrets(field, at):
		case field.Items != nil:
			items, _ := config[name].([]any)
			if len(items) == 0 {
				items = []any{jsonObject{}}
			}
			for _, item := range items {
				s.plantIn(item.(jsonObject), field.Items, owner, at)
			}
			config[name] = items
		default:
			inner, _ := config[name].(jsonObject)
			if inner == nil {
				inner = jsonObject{}
			}
			config[name] = s.plantIn(inner, field, owner, at)
		}
	}
	for _, name := range schema.Required {
		if config[name] == nil {
			config[name] = "alice"
		}
	}
	return config
}

func hasSecrets(schema *builtin.Schema, path string) bool {
	if unplantable[path] != "" {
		return false
	}
	for name, field := range schema.Properties {
		if hasSecrets(field, path+"."+name) {
			return true
		}
	}
	return schema.Secret || (schema.Items != nil && hasSecrets(schema.Items, path))
}

// callersOf returns the requests for each way to authenticate, given the consumer's plugins. Refused credentials are secrets too.
func (s *leakSite) callersOf(credentials jsonObject) map[string][]leakRequest {
	field := func(of, name string) string { return credentials[of].(jsonObject)[name].(string) }
	inHeader := func(status int, name, value string) leakRequest {
		return leakRequest{header: http.Header{name: {value}}, status: status}
	}
	basic := func(what, user, password string) leakRequest {
		return inHeader(http.StatusOK, "Authorization", "Basic "+s.plantValue(ofCaller, what, base64.StdEncoding.EncodeToString([]byte(user+":"+password))))
	}
	key, wrong := field("key-auth", "key"), s.plant(ofCaller, "a refused credential")
	keyAt := func(header, parameter string) []leakRequest {
		return []leakRequest{
			inHeader(http.StatusOK, header, key), {query: "page=2&" + parameter + "=" + key, status: http.StatusOK},
			inHeader(http.StatusUnauthorized, header, wrong), {query: parameter + "=" + wrong, status: http.StatusUnauthorized},
		}
	}
	password := basic("a basic-auth header", field("basic-auth", "username"), field("basic-auth", "password"))

	encode := base64.RawURLEncoding.EncodeToString
	claims, err := json.Marshal(jsonObject{"key": field("jwt-auth", "key")})
	s.check(err)
	token := encode([]byte(`{"alg":"HS256","typ":"JWT"}`)) + "." + encode(claims)
	token += "." + s.plantValue(ofToken, "the signature of a JWT", encode(model.Sign(field("jwt-auth", "secret"), token)))
	tokenAt := func(header, name string) []leakRequest {
		return []leakRequest{
			inHeader(http.StatusOK, header, "Bearer "+token), inHeader(http.StatusOK, "Cookie", name+"="+token),
			{query: name + "=" + token, status: http.StatusOK},
		}
	}

	id, date := field("hmac-auth", "key_id"), time.Now().UTC().Format(http.TimeFormat)
	signature := base64.StdEncoding.EncodeToString(model.Sign(field("hmac-auth", "secret_key"), id+"\ndate: "+date+"\n"))
	signed := inHeader(http.StatusOK, "Authorization",
		`Signature keyId="`+id+`",algorithm="hmac-sha256",headers="date",signature="`+s.plantValue(ofCaller, "an HMAC signature", signature)+`"`)
	signed.header.Set("Date", date)

	return map[string][]leakRequest{
		"key-auth": keyAt("Apikey", "apikey"), "named-key": keyAt("X-Badge", "badge"),
		"jwt-auth": tokenAt("Authorization", "jwt"), "named-token": tokenAt("X-Ticket", "ticket"),
		"basic-auth":     {password, inHeader(http.StatusUnauthorized, "Authorization", "Basic "+wrong)},
		"multi-auth":     append(keyAt("Apikey", "apikey"), password),
		"hmac-auth":      {signed},
		"htpasswd-auth":  {basic("an htpasswd-auth header", "myName", apachePassword)},
		"openid-connect": {inHeader(0, "Authorization", "Bearer "+wrong), {query: "access_token=" + wrong}},
	}
}
