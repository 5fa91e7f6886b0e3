package resource

import (
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/musterhq/muster/internal/catalog"
)

// This file decides what is secret, for everything that shows objects:
//
//   - private keys, and what consumers and credentials prove themselves by;
//   - the value of a header, query argument, cookie or field whose name says so:
//     see secretWords and requestWords;
//   - all values of the headers for a log store or a trace collector;
//   - the password in a URL, or its user if it has no password;
//   - the env of a custom plugin.
//
// Names, descriptions and labels are there to be read, whatever they are called. So is Lua source: if a part of it
// were secret, a change of that part would skip rollouts.

// mask stands in for a secret.
const mask = "***"

// privateKeyMark ends the first line of each kind of private key in PEM.
const privateKeyMark = "PRIVATE KEY-----"

// secretFields are fields that hold secrets.
var secretFields = map[protoreflect.FullName]bool{
	"muster.v1.Ssl.key":                true,
	"muster.v1.Ssl.keys":               true,
	"muster.v1.UpstreamTls.client_key": true,
	"muster.v1.CustomPlugin.env":       true,
	// Raw xDS: header values are credentials often enough.
	"envoy.config.core.v3.HeaderValue.value":     true,
	"envoy.config.core.v3.HeaderValue.raw_value": true,
}

// matchers are raw messages that compare what a request holds under a name with
// values.
var matchers = map[protoreflect.FullName]bool{
	"envoy.config.route.v3.HeaderMatcher":         true,
	"envoy.config.route.v3.QueryParameterMatcher": true,
}

// guardedFields hold values that may be secrets, which excerpts never show.
var guardedFields = map[protoreflect.FullName]bool{
	"muster.v1.ActiveCheck.req_headers": true,
	"muster.v1.ActiveCheck.http_path":   true,
}

// sensitiveOption is the number of the field option `udpa.annotations.sensitive`,
// with which Envoy marks its secrets.
const sensitiveOption = 76569463

// isSecretField reports whether a message's field is a secret, whatever it holds.
func isSecretField(fd protoreflect.FieldDescriptor) bool {
	if secretFields[fd.FullName()] {
		return true
	}
	if fd.ParentFile().Package() == "muster.v1" {
		return false
	}
	if secretName(string(fd.Name())) {
		return true
	}
	options := fd.Options().ProtoReflect()
	if !options.IsValid() {
		return false
	}
	sensitive := false
	options.Range(func(option protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		if option.Number() == sensitiveOption && option.Kind() == protoreflect.BoolKind {
			sensitive = value.Bool()
		}
		return !sensitive
	})
	return sensitive
}

// secretRule decides about the texts below a field.
type secretRule struct {
	// all is set below a secret name.
	all bool
	// auth is set for an auth plugin's configuration on a consumer or credential,
	// where everything is secret but whom it is about.
	auth bool
	// field is a secret field of the plugin whose name does not say so, or "".
	field string
	// logger is set at the top of a logger's configuration.
	logger bool
	// request is set where names are those of headers, arguments or cookies.
	request bool
	// vars is set in the conditions of a route.
	vars bool
	// inline is set at the top of a serverless plugin's configuration, and code for Lua source.
	inline, code bool
	// guarded is set in plugin configurations, whose fields this package does not know:
	// a misspelt secret looks like anything else. Excerpts show only the fields in
	// public, by their paths.
	guarded bool
	public  map[string]bool
	path    string
	// plugin and where say whose configuration path is in.
	plugin string
	where  Where
}

// fieldRule is the rule for what a message's field holds.
func fieldRule(fd protoreflect.FieldDescriptor) secretRule {
	return secretRule{
		all:     isSecretField(fd),
		field:   secretFieldBelow[fd.FullName()],
		request: fd.FullName() == "muster.v1.ActiveCheck.req_headers",
		vars:    fd.FullName() == "muster.v1.Route.vars",
		code:    fd.FullName() == sourceField || fd.FullName() == "muster.v1.LuaModule.schema",
	}
}

// pluginSecrets is the rule for a plugin's configuration in a message.
func pluginSecrets(parent protoreflect.FullName, plugin string) secretRule {
	auth := parent == "muster.v1.Credential" || parent == "muster.v1.Consumer" && strings.HasSuffix(plugin, "-auth")
	logger := catalog.PluginNamed(plugin).Phase == catalog.Log
	return secretRule{auth: auth, field: secretFieldOf[plugin], logger: logger, inline: IsInlineCode(plugin), guarded: true}
}

// secretFieldOf has secretRule.field by plugin.
var secretFieldOf = map[string]string{"csrf": "key", "htpasswd-auth": "hash"}

// secretFieldBelow has secretRule.field by a message's field. The metadata of opentelemetry has the headers for its collector.
var secretFieldBelow = map[protoreflect.FullName]string{"muster.v1.PluginMetadata.metadata": "request_headers"}

// headerFields are free-form fields below which names are those of headers, arguments
// and cookies.
var headerFields = []string{"headers", "header", "query", "cookies", "req_headers"}

// below is the rule for what the object holds under a key.
func (r secretRule) below(key string) secretRule {
	r.all = r.all || r.auth && key != "username" || r.field != "" && key == r.field || secretName(key) || r.request && requestSecret(key)
	r.all, r.logger = r.all || (r.logger && key == "headers"), false
	r.inline, r.code = false, r.inline && key == "functions"
	r.request = r.request || slices.Contains(headerFields, key)
	switch {
	case r.public == nil:
	case r.path == "":
		r.path = key
	default:
		r.path += "." + key
	}
	return r
}

// operand is the rule for the last part of a condition, `["http_x", "==", "value"]`.
// That a list in vars may be one of conditions does no harm: its first item is none
// of the variables then.
func (r secretRule) operand(variable string) secretRule {
	kind, name, _ := strings.Cut(variable, "_")
	if r.vars && slices.Contains([]string{"http", "arg", "cookie"}, kind) && requestSecret(name) {
		r.all = true
	}
	return r
}

// hides reports whether a scalar under the rule must not be shown as it is.
func (r secretRule) hides(kind nodeKind, text string) bool {
	switch kind {
	case stringNode:
		return r.shown(text) != text
	case numberNode:
		return r.all
	}
	return false
}

// shown is what a text under the rule reads for those who must not see secrets.
func (r secretRule) shown(text string) string {
	if IsSecretRef(text) {
		return text // says where the secret is, not what
	}
	if r.all || strings.Contains(text, privateKeyMark) {
		return mask
	}
	if r.code {
		return text
	}
	parts := secretParts(text, r.request)
	for i := len(parts) - 1; i >= 0; i-- {
		text = text[:parts[i].from] + mask + text[parts[i].to:]
	}
	return text
}

// shows reports whether an excerpt may show a scalar under the rule. That is
// stricter than hides: a text that is being refused may have its secrets in
// fields that do not exist.
func (r secretRule) shows(kind nodeKind, text string) bool {
	free := !r.guarded || r.code || r.public[r.path] && !strings.ContainsAny(text, "@:") || kind == boolNode || kind == nullNode
	return free && !r.hides(kind, text)
}

// secretPart is a secret within a text: the bytes from from up to to. name is what
// it stands behind: a header, an argument, a URL's user. It is "@" for a user without a password.
type secretPart struct {
	name     string
	from, to int
}

var (
	urlUser       = regexp.MustCompile(`://([^/?#\s:]*)(?::([^/?#\s]*))?@`)
	queryArgument = regexp.MustCompile(`[?&]([^?&=#\s]+)=`)
	headerLine    = regexp.MustCompile("^([!#$%&'*+.^_`|~0-9A-Za-z-]+):[ \t]*((?s:.+))$")
)

// secretParts finds the secrets inside of a text that is not secret as a whole:
// the login in a URL, a secret argument, and where header lines stand the value
// of a secret header.
func secretParts(text string, headers bool) []secretPart {
	var parts []secretPart
	if headers {
		if m := headerLine.FindStringSubmatchIndex(text); m != nil && requestSecret(text[m[2]:m[3]]) {
			return []secretPart{{text[m[2]:m[3]], m[4], m[5]}}
		}
	}
	found := append(urlSecrets(text), argumentSecrets(text)...)
	slices.SortFunc(found, func(a, b secretPart) int { return a.from - b.from })
	for _, p := range found {
		if len(parts) == 0 || p.from >= parts[len(parts)-1].to { // otherwise it is within the previous secret
			parts = append(parts, p)
		}
	}
	return parts
}

// urlSecrets finds the passwords of the URLs in a text. A user without a password is a token, except for SSH.
func urlSecrets(text string) (parts []secretPart) {
	if !strings.Contains(text, "://") || !strings.Contains(text, "@") {
		return nil
	}
	for _, m := range urlUser.FindAllStringSubmatchIndex(text, -1) {
		switch user := text[m[2]:m[3]]; {
		case m[4] < m[5]:
			parts = append(parts, secretPart{user, m[4], m[5]})
		case user != "" && !strings.HasSuffix(text[:m[0]], "ssh"):
			parts = append(parts, secretPart{"@", m[2], m[3]})
		}
	}
	return parts
}

// argumentSecrets finds the values of secret query arguments, also in a URL that is the value of another argument.
func argumentSecrets(text string) (parts []secretPart) {
	if !strings.Contains(text, "?") {
		return nil
	}
	end := 0
	for _, m := range queryArgument.FindAllStringSubmatchIndex(text, -1) {
		name, from := text[m[2]:m[3]], m[1]
		if from < end || !requestSecret(name) {
			continue
		}
		end = len(text)
		if length := strings.IndexAny(text[from:], "&# \t\n\f\r"); length >= 0 {
			end = from + length
		}
		if end > from {
			parts = append(parts, secretPart{name, from, end})
		}
	}
	return parts
}

// secretText reports whether a text holds a secret, wherever it stands.
func secretText(text string) bool {
	return strings.Contains(text, privateKeyMark) || len(secretParts(text, true)) > 0
}

// shownSegment is how a path in a problem names a key of the text.
func shownSegment(key string) string {
	if !isName(key) {
		return `["` + mask + `"]`
	}
	return nameSegment(key)
}

// swallows says whether a text looks as if it holds fields of its own: in a
// broken text a forgotten quote or bracket makes one value of several.
func swallows(text string) bool {
	return strings.Contains(text, `":`) || strings.Contains(text, ": ") || strings.ContainsAny(text, "\r\n")
}

// isName says whether a key looks like a name: of a field, plugin, label, header
// or node. In a broken text a key may be anything, also a value that came to
// stand where a key belongs.
func isName(key string) bool {
	name, _, glued := strings.Cut(key, ":")
	if len(key) == 0 || len(key) > 64 || glued && requestSecret(name) { // key:VALUE lacks a blank
		return false
	}
	return !strings.ContainsFunc(key, func(r rune) bool {
		return !(r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("_-./:*@[]<", r))
	})
}

// secretWords mark the names of fields, headers, arguments and cookies that hold
// secrets, wherever in a name they stand.
var secretWords = []string{
	"password", "passwd", "passphrase", "secret", "token", "private_key", "privatekey", "credential",
	"apikey", "api_key", "access_key", "auth_header", "authorization", "client_key", "inline_string", "inline_bytes",
	"sessid", "sessionid",
}

// requestWords mark the names of headers, arguments and cookies that hold secrets:
// whole words of a name such as X-Auth-Key.
var requestWords = []string{
	"assertion", "auth", "authentication", "cookie", "cookies", "hmac", "jwt", "key", "otp", "pass", "pin", "pwd",
	"session", "sid", "sig", "signature", "verify",
}

// publicSuffixes mark names that hold one of these words and yet no secret.
var publicSuffixes = []string{"_endpoint", "_method", "_name", "_type", "_ttl", "_timeout", "_sds_secret_config", "_sds_secret_configs", "_values_expected"}

// isPublicName reports whether a name holds no secret although one of its words says so.
func isPublicName(name string) bool {
	name = strings.ReplaceAll(strings.ToLower(name), "-", "_")
	return slices.ContainsFunc(publicSuffixes, func(suffix string) bool { return strings.HasSuffix(name, suffix) })
}

// secretName guesses from a field's name whether its value is a secret.
func secretName(name string) bool {
	lower := strings.ReplaceAll(strings.ToLower(name), "-", "_")
	return !isPublicName(name) && slices.ContainsFunc(secretWords, func(word string) bool { return strings.Contains(lower, word) })
}

// IsSecretName reports whether the name of a header, query parameter or cookie suggests that its value is a secret.
func IsSecretName(name string) bool { return requestSecret(name) }

// requestSecret guesses from the name of a header, argument or cookie whether its
// value is a secret.
func requestSecret(name string) bool {
	words := strings.FieldsFunc(strings.ToLower(name), func(r rune) bool { return r == '-' || r == '_' || r == '.' })
	return secretName(name) || !isPublicName(name) && slices.ContainsFunc(words, func(word string) bool { return slices.Contains(requestWords, word) })
}
