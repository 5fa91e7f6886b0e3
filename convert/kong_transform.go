package convert

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
)

// requestChanges is what happens to a request on its way to the upstream.
type requestChanges struct {
	regexURI          []string
	uri, host, method string
	headers           headerChangeList
	// pathLost is set if the new path cannot be converted.
	pathLost bool
}

// config returns the configuration of proxy-rewrite.
func (c *requestChanges) config() map[string]any {
	config := given(map[string]any{"regex_uri": c.regexURI, "uri": c.uri, "host": c.host, "method": c.method})
	if headers := c.headers.config(false); len(headers) > 0 {
		config["headers"] = headers
	}
	return config
}

// headerChangeList has the net effect of a sequence of changes on each header, by its name in lower case.
type headerChangeList map[string]*headerChange

// headerChange is what becomes of a header that a message has, and of one that it lacks.
type headerChange struct {
	name string
	// removed is set if the message's own value is gone in any case.
	removed bool
	// ifPresent replaces the value, ifAbsent is the value of a missing header.
	ifPresent, ifAbsent string
	appended            []string
	// lost is the change that could not be converted, if the header is Authorization.
	lost *value
}

const authorizationLost = "the upstream would get another Authorization header than from Kong"

// loseAuthorization reports whether one of the headers of a change that cannot be converted is Authorization, and then
// records the change. Removing that header would turn every caller into an anonymous one, so the caller closes the object.
func (l *headerChangeList) loseAuthorization(change *value, names ...string) bool {
	if !slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(strings.TrimSpace(name), "Authorization") }) {
		return false
	}
	h := l.of("Authorization")
	h.lost = cmp.Or(h.lost, change)
	return true
}

// lostAuthorization returns the first change that loseAuthorization has recorded, or nil.
func (l headerChangeList) lostAuthorization() *value {
	if h := l["authorization"]; h != nil {
		return h.lost
	}
	return nil
}

func (l *headerChangeList) of(name string) *headerChange {
	if *l == nil {
		*l = headerChangeList{}
	}
	key := strings.ToLower(name)
	if (*l)[key] == nil {
		(*l)[key] = &headerChange{name: name}
	}
	return (*l)[key]
}

func (l *headerChangeList) remove(name string) {
	h := l.of(name)
	*h = headerChange{name: name, removed: true, lost: h.lost}
}

func (l *headerChangeList) set(name, text string) {
	h := l.of(name)
	*h = headerChange{name: name, ifPresent: text, ifAbsent: text, lost: h.lost}
}

// replace changes the value of a header that is there.
func (h *headerChange) replace(text string) {
	if h.ifAbsent != "" {
		h.ifAbsent = text
	}
	if !h.removed {
		h.ifPresent = text
	}
}

// add sets a header that is not there.
func (h *headerChange) add(text string) {
	if h.removed {
		h.removed, h.ifPresent = false, text
	}
	h.ifAbsent = cmp.Or(h.ifAbsent, text)
}

// config returns the field headers of proxy-rewrite or response-rewrite.
func (l headerChangeList) config(response bool) map[string]any {
	config := map[string]any{}
	put := func(action, name string, text any) {
		if config[action] == nil {
			config[action] = map[string]any{}
		}
		config[action].(map[string]any)[name] = text
	}
	var removed, lines []string
	for _, key := range slices.Sorted(maps.Keys(l)) {
		h := l[key]
		fixed := h.removed || h.ifPresent != "" && h.ifPresent == h.ifAbsent
		values := slices.DeleteFunc(append([]string{h.ifAbsent}, h.appended...), func(text string) bool { return text == "" })
		switch {
		case fixed && len(values) == 0:
			removed = append(removed, h.name)
			continue
		case fixed:
			put("set", h.name, oneOrAll(values))
			continue
		}
		if h.ifPresent != "" {
			put("set_if_present", h.name, h.ifPresent)
		}
		if h.ifAbsent != "" {
			put("set_if_absent", h.name, h.ifAbsent)
		}
		if !response && len(h.appended) > 0 {
			put("add", h.name, oneOrAll(h.appended))
			continue
		}
		for _, text := range h.appended {
			lines = append(lines, h.name+": "+text)
		}
	}
	if len(lines) > 0 {
		config["add"] = lines
	}
	if len(removed) > 0 {
		config["remove"] = removed
	}
	return config
}

func oneOrAll(values []string) any {
	if len(values) == 1 {
		return values[0]
	}
	return values
}

// transformHeaders applies a transformer to a list, in Kong's order: remove, rename, replace, add, append.
func (k *kong) transformHeaders(c *value, list headerChangeList, response bool) headerChangeList {
	for _, name := range c.get("remove", "headers").texts() {
		name, _, _ = strings.Cut(name, ":")
		list.remove(name)
	}
	for _, pair := range c.get("rename", "headers").items() {
		from, to, _ := strings.Cut(pair.text(), ":")
		switch text, ok := requestHeader(from); {
		case strings.EqualFold(from, to):
		case response:
			k.left(pair, "only removes "+from+": this header cannot be renamed", "")
			list.remove(from)
		case !ok || list[strings.ToLower(from)] != nil:
			if !list.loseAuthorization(pair, from, to) {
				k.left(pair, "removes both headers, since the upstream may trust the new one: "+from+" cannot be renamed", "")
			}
			list.remove(from)
			list.remove(strings.TrimSpace(to))
		default:
			list.remove(from)
			list.set(strings.TrimSpace(to), text)
		}
	}
	for _, action := range []string{"replace", "add", "append"} {
		for _, pair := range c.get(action, "headers").items() {
			name, template, _ := strings.Cut(pair.text(), ":")
			text, ok := kongTemplate(strings.TrimSpace(template), response)
			switch {
			case !response && strings.EqualFold(name, "host"): // see transformRequest
			case !ok && !response && list.loseAuthorization(pair, name):
			case !ok && !response && action != "append":
				k.left(pair, "removes the header instead, since the upstream may trust it: its value is not supported", kongTemplateHint)
				list.remove(name)
			case !ok && action == "replace":
				k.left(pair, "removes the header instead, since Kong withheld its value: the new one is not supported", kongTemplateHint)
				list.remove(name)
			case !ok:
				k.left(pair, "is skipped: its value is not supported", kongTemplateHint)
			case action == "replace":
				list.of(name).replace(text)
			case action == "add":
				list.of(name).add(text)
			default:
				list.of(name).appended = append(list.of(name).appended, text)
			}
		}
	}
	return list
}

const kongTemplateHint = "a value cannot be empty or have $name or references, and templates may refer only to the client's headers and X-Consumer-Username"

// kongHeader matches the header that a template names.
var kongHeader = regexp.MustCompile(`\$\(headers(?:\.([\w-]+)|\[["']([\w-]+)["']\])\)`)

// requestHeader returns the variable for a header as Kong's transformer sees it. It fails for headers
// about the consumer, which at that point would still be the client's.
func requestHeader(name string) (variable string, ok bool) {
	is := func(other string) bool { return catalog.SameHeader(strings.ToLower(name), strings.ToLower(other)) }
	if is("X-Consumer-Username") {
		return "${consumer_name}", true
	}
	return "${" + variableOf(name) + "}", !slices.ContainsFunc(kongIdentityHeaders, is) && !is("X-Consumer-Custom-ID") && !is("X-Credential-Identifier")
}

// kongTemplate writes the headers in a template as variables, and reports whether the value means the same then.
func kongTemplate(text string, response bool) (string, bool) {
	literal := text
	if !response {
		literal = kongHeader.ReplaceAllString(text, " ")
	}
	ok := text != "" && !kongReference.MatchString(literal) && catalog.Expand(literal, func(string) string { return "" }) == literal
	if response {
		return text, ok
	}
	text = kongHeader.ReplaceAllStringFunc(text, func(found string) string {
		m := kongHeader.FindStringSubmatch(found)
		variable, readable := requestHeader(m[1] + m[2])
		ok = ok && readable
		return variable
	})
	return text, ok && !strings.Contains(literal, "$(")
}

// noteIdentityChanges reports the changes of a route's transformer that the consumer's own headers undo.
func (k *kong) noteIdentityChanges(p *kongPlugin) {
	for _, action := range []string{"remove", "rename", "replace", "append"} {
		for _, pair := range p.config.get(action, "headers").items() {
			name, _, _ := strings.Cut(pair.text(), ":")
			if name = strings.ToLower(name); strings.HasPrefix(name, "x-consumer-") || name == "x-anonymous-consumer" {
				k.left(pair, "has no effect for consumers whose proxy-rewrite sets this header", "")
			}
		}
	}
}

func (k *kong) transformRequest(p *kongPlugin, changes *requestChanges) {
	c := p.config
	changes.headers, changes.method = k.transformHeaders(c, changes.headers, false), strings.ToUpper(c.get("http_method").text())
	for _, pair := range c.get("replace", "headers").items() {
		if name, host, _ := strings.Cut(pair.text(), ":"); strings.EqualFold(name, "host") {
			changes.host = strings.TrimSpace(host)
		}
	}
	if uri := c.get("replace", "uri"); strings.Contains(uri.text(), "$") {
		k.left(uri, "is skipped: its template is not supported", "write it as regex_uri of proxy-rewrite")
		changes.pathLost = true
	} else if strings.Contains(uri.text(), "?") { // proxy-rewrite would take the rest for a query
		k.left(uri, "is skipped: a path cannot have a ?", "write it as uri of proxy-rewrite")
		changes.pathLost = true
	} else if uri.text() != "" {
		changes.regexURI, changes.uri = nil, uri.text()
	}
}
