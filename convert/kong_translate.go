package convert

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// translated is the plugin that has the effect of one of Kong's. It has no name if none is needed.
type translated struct {
	name   string
	config map[string]any
	// lacks names the access control that the plugin does not have. Its object is closed beside it.
	lacks string
}

// translation translates a plugin once, and accounts for all its fields. If the plugin has a fault
// afterwards, the result must not be used.
func (k *kong) translation(p *kongPlugin) *translated {
	if p.translated != nil {
		return p.translated
	}
	p.translated = &translated{}
	row := k.table[p.name]
	if row == nil {
		p.refuse(p.value, "muster has no equivalent plugin")
		p.plain()
		p.config.plain()
		return p.translated
	}
	p.translated.name, p.translated.config = k.translate(p)
	k.account(p, row)
	return p.translated
}

func (k *kong) translate(p *kongPlugin) (string, map[string]any) {
	c := p.config
	switch p.name {
	case "acl":
		return "consumer-restriction", k.acl(p)
	case "basic-auth":
		return "basic-auth", k.authConfig(c, map[string]any{
			"realm": cmp.Or(c.get("realm").text(), "service"), "hide_credentials": k.safeguard(c.get("hide_credentials")),
		})
	case "bot-detection":
		p.translated.lacks = "Kong's built-in list of bots is not available; ua-restriction denies the patterns that you give it"
		if denied := c.get("deny").texts(); len(denied) > 0 {
			return "ua-restriction", map[string]any{"denylist": denied, "bypass_missing": true}
		}
	case "correlation-id":
		return "request-id", map[string]any{"header_name": cmp.Or(c.get("header_name").text(), "Kong-Request-ID"), "include_in_response": c.get("echo_downstream").is(false)}
	case "cors":
		return "cors", k.cors(c)
	case "file-log", "http-log", "kafka-log", "syslog", "tcp-log", "udp-log":
		return k.logger(p)
	case "ip-restriction":
		return "ip-restriction", k.ipRestriction(p)
	case "jwt":
		return "jwt-auth", k.jwt(p)
	case "key-auth":
		return "key-auth", k.keyAuth(p)
	case "opentelemetry":
		return k.openTelemetry(p)
	case "prometheus":
		return p.name, map[string]any{}
	case "rate-limiting", "rate-limiting-advanced":
		return "limit-count", k.rateLimiting(p)
	case "redirect":
		return "redirect", kongRedirect(p)
	case "request-size-limiting":
		unit, known := map[string]float64{"": 1 << 20, "megabytes": 1 << 20, "kilobytes": 1 << 10, "bytes": 1}[c.get("size_unit").text()]
		if !known {
			c.get("size_unit").expect("megabytes, kilobytes or bytes")
		}
		size := c.get("allowed_payload_size")
		if size.number(128) <= 0 { // which would mean no limit
			k.left(size, "becomes 1 byte, the lowest limit", "")
		}
		return "client-control", map[string]any{"max_body_size": max(size.number(128)*unit, 1)}
	case "request-termination":
		return k.termination(p)
	case "response-transformer":
		if headers := k.transformHeaders(c, headerChangeList{}, true).config(true); len(headers) > 0 {
			noteUnderscores(headers, c, k.left)
			return "response-rewrite", map[string]any{"headers": headers}
		}
	case "zipkin":
		return p.name, given(map[string]any{
			"endpoint": c.get("http_endpoint").text(), "sample_ratio": max(c.get("sample_ratio").number(0.001), 0.00001),
			"service_name": cmp.Or(c.get("local_service_name").text(), "kong"),
		})
	}
	return "", nil
}

// given drops the fields that are empty.
func given(config map[string]any) map[string]any {
	maps.DeleteFunc(config, func(_ string, v any) bool {
		texts, isList := v.([]string)
		return v == "" || v == 0.0 || (isList && len(texts) == 0)
	})
	return config
}

func formatKongNumber(n float64) string { return strconv.FormatFloat(n, 'f', -1, 64) }

func (k *kong) authConfig(c *value, config map[string]any) map[string]any {
	if c.get("hide_credentials").is(false) {
		config["hide_credentials"] = true
	}
	if realm := c.get("realm").text(); realm != "" {
		config["realm"] = realm
	}
	if anonymous := c.get("anonymous"); anonymous.text() != "" {
		if consumer := k.consumersByName.find(anonymous); consumer != nil {
			config["anonymous_consumer"], consumer.anonymous = consumer.name, true
		} else {
			k.left(anonymous, "is skipped, so callers need credentials: the consumer is not in the files", "pass all files to muster convert at once")
		}
	}
	return config
}

// unused stands for a header, query parameter or cookie in which Kong does not look for credentials.
// Muster's plugins always read one of each.
const unused = "unused-by-kong"

// firstName returns the first of a list of names, the fallback without the list, and unused if it is empty.
func (k *kong) firstName(list *value, fallback string) string {
	names := list.texts()
	switch {
	case list == nil:
		return fallback
	case len(names) == 0:
		return unused
	case slices.ContainsFunc(names, func(name string) bool { return !strings.EqualFold(name, names[0]) }):
		k.left(list, "is only "+names[0]+" here", "")
	}
	return names[0]
}

func (k *kong) keyAuth(p *kongPlugin) map[string]any {
	c := p.config
	for _, realm := range c.get("identity_realms").items() {
		if realm.get("scope").text() != "cp" {
			p.refuse(realm, "the consumers of Konnect's identity realms are not in the files")
		}
	}
	config, name := map[string]any{"hide_credentials": k.safeguard(c.get("hide_credentials"))}, k.firstName(c.get("key_names"), "apikey")
	for _, place := range []string{"header", "query"} {
		if !c.get("key_in_" + place).is(true) {
			config[place] = unused
		} else if name != "apikey" {
			config[place] = name
		}
	}
	return k.authConfig(c, config)
}

func (k *kong) jwt(p *kongPlugin) map[string]any {
	c := p.config
	if encoded := c.get("secret_is_base64"); encoded.is(false) && !k.base64Secrets {
		p.refuse(encoded, "secret_is_base64 belongs to credentials here, so all jwt plugins must have the same")
	}
	return k.authConfig(c, given(map[string]any{
		"key_claim_name":   cmp.Or(c.get("key_claim_name").text(), "iss"),
		"header":           k.firstName(c.get("header_names"), ""),
		"query":            k.firstName(c.get("uri_param_names"), ""),
		"cookie":           k.firstName(c.get("cookie_names"), unused),
		"claims_to_verify": c.get("claims_to_verify").texts(),
	}))
}

// nobody is a name that no converted consumer or consumer group has.
const nobody = "no.members"

// acl names the consumer groups whose members are in the ACL groups.
func (k *kong) acl(p *kongPlugin) map[string]any {
	allowed, denied := aclGroups(p.config)
	if len(allowed) > 0 == (len(denied) > 0) {
		p.refuse(p.value, "it needs either allow or deny")
	}
	if len(denied) > 0 && len(k.consumers) == 0 {
		p.refuse(p.value, "the consumers that it denies must be converted with it, from Kong's files")
	}
	var ids []string
	for _, key := range append(allowed, denied...) {
		ids = append(ids, k.classes[key]...)
	}
	if ids = distinct(ids); len(ids) == 0 && p.fault == nil {
		k.left(p.value, "no consumer in the files is in the groups of this acl", "pass all files to muster convert at once")
		ids = []string{nobody}
	}
	if hide := p.config.get("hide_groups_header"); hide.is(false) && k.showsGroups {
		k.left(hide, "is skipped: X-Consumer-Groups belongs to consumers here, and another acl sends it", "")
	}
	if len(denied) > 0 {
		return map[string]any{"type": "consumer_group_id", "blacklist": ids}
	}
	return map[string]any{"type": "consumer_group_id", "whitelist": ids}
}

func (k *kong) ipRestriction(p *kongPlugin) map[string]any {
	c := p.config
	config := given(map[string]any{
		"whitelist": append(c.get("allow").texts(), c.get("whitelist").texts()...),
		"blacklist": append(c.get("deny").texts(), c.get("blacklist").texts()...),
		"message":   c.get("message").text(),
	})
	if (c.has("allow") && c.has("whitelist")) || (c.has("deny") && c.has("blacklist")) {
		p.refuse(c, "it has a list under both its old and its new name")
	}
	// Kong applies both lists, the plugin here only one.
	allowed, allowValid := rangesOf(cmp.Or(c.get("allow"), c.get("whitelist")))
	denied, denyValid := rangesOf(cmp.Or(c.get("deny"), c.get("blacklist")))
	if allowValid && denyValid && len(allowed) > 0 && len(denied) > 0 {
		var rest []string
		for _, one := range allowed {
			rest = append(rest, subtract(one, denied)...)
		}
		config["whitelist"] = rest
		delete(config, "blacklist")
	}
	switch status := c.get("status"); status.number(403) {
	case 403:
	case 404:
		config["response_code"] = 404
	default:
		k.left(status, "is 403 here", "")
	}
	return config
}

// kongMessages are the default messages of request-termination.
var kongMessages = map[float64]string{
	401: "Unauthorized", 404: "Not found", 405: "Method not allowed", 500: "An unexpected error occurred", 502: "Bad Gateway", 503: "Service unavailable",
}

func (k *kong) termination(p *kongPlugin) (string, map[string]any) {
	c := p.config
	status, body, trigger := c.get("status_code").number(503), c.get("body").text(), c.get("trigger")
	message := cmp.Or(c.get("message").text(), kongMessages[status])
	if p.forConsumers { // who cannot have mocking
		if trigger.text() != "" {
			p.refuse(trigger, "a consumer's requests cannot be terminated by a trigger")
		}
		if body != "" || (status != 401 && status != 403 && status != 404) {
			k.left(p.value, "rejects the consumer with 403 and a message: other responses are not supported", "")
			status = 403
		}
		return "consumer-restriction", given(map[string]any{"whitelist": []string{nobody}, "rejected_code": status, "rejected_msg": message})
	}
	config := given(map[string]any{"response_status": status, "content_type": c.get("content_type").text(), "with_mock_header": false})
	if body == "" && message != "" {
		text, _ := json.Marshal(map[string]string{"message": message}) // of strings
		body = string(text)
	}
	config["response_example"] = body
	if name := trigger.text(); name != "" {
		config["_meta"] = map[string]any{"filter": []any{[]any{"OR", []any{variableOf(name), "~~", ".*"}, []any{"arg_" + name, "~~", ".*"}}}}
	}
	return "mocking", config
}

func kongRedirect(p *kongPlugin) map[string]any {
	location := p.config.get("location").text()
	u, err := url.Parse(location)
	if err != nil || u.Host == "" || strings.Contains(location, "$") {
		p.refuse(p.value, "its location is not a plain URL")
	} else if p.config.get("keep_incoming_path").is(false) {
		location = u.Scheme + "://" + u.Host + "$request_uri"
	}
	return map[string]any{"uri": location, "ret_code": p.config.get("status_code").number(301)}
}

// plainOrigin matches the origins that Kong does not take for regular expressions.
var plainOrigin = regexp.MustCompile(`^[A-Za-z0-9.:/-]+$`)

// noOrigin is an origin that no site has.
const noOrigin = "https://" + unused + ".invalid"

func (k *kong) cors(c *value) map[string]any {
	config, wild := map[string]any{}, "*"
	if c.get("credentials").is(false) {
		wild, config["allow_credential"] = "**", true // Kong then echoes the origin, too
	}
	var names, regexes []string
	origins, anyRegex := c.get("origins").texts(), false
	for _, origin := range origins {
		regex := "(?:" + strings.TrimSuffix(strings.TrimPrefix(origin, "^"), "$") + ")"
		switch plain := plainOrigin.MatchString(origin); {
		case plain && !strings.Contains(origin, "://"):
			k.left(c.get("origins"), origin+" is skipped: it has no scheme, so no browser sends it", "")
			continue
		case plain:
			names, regex = append(names, origin), regexp.QuoteMeta(origin)
		case !strings.Contains(origin, ":"): // Kong compares it with the host
			anyRegex, regex = true, `[a-z]+://`+regex+`(?::\d+)?`
		default:
			anyRegex = true
		}
		regexes = append(regexes, "^"+regex+"$")
	}
	switch {
	case len(origins) == 0 || slices.Contains(origins, "*"):
		config["allow_origins"] = wild
	case anyRegex:
		config["allow_origins_by_regex"] = regexes
	case len(names) > 0:
		config["allow_origins"] = strings.Join(names, ",")
	default: // without a plugin, the service's or a global one would apply
		config["allow_origins"] = noOrigin
	}
	for field, name := range map[string]string{"allow_methods": "methods", "allow_headers": "headers"} {
		list := c.get(name).texts()
		config[field] = strings.Join(list, ",")
		if len(list) == 0 || slices.Contains(list, "*") {
			config[field] = wild
		}
		if len(list) == 0 && name == "headers" { // Kong echoes them; for browsers * does not include Authorization
			config[field] = "**"
		}
		if slices.Contains(list, "*") && wild != "*" {
			k.left(c.get(name), "allows all "+name+" here; with credentials, browsers take Kong's * literally", "")
		}
	}
	exposed := c.get("exposed_headers").texts()
	if wild != "*" { // with credentials a * is only a name
		exposed = slices.DeleteFunc(exposed, func(name string) bool { return name == "*" })
	}
	if len(exposed) > 0 {
		config["expose_headers"] = strings.Join(exposed, ",")
	}
	if age := c.get("max_age"); age != nil {
		config["max_age"] = age.number(0)
	}
	return config
}
