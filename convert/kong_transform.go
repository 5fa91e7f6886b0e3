package convert

import (
	"maps"
	"regexp"
	"slices"
	"strings"
)

// headers translates what Kong's transformers do to headers. Here a header that is added or
// replaced is set, whether it is there or not.
func (k *kong) headers(c *value, response bool) map[string]any {
	set, add, remove := map[string]any{}, map[string]any{}, []string{}
	pairs := func(action string, into map[string]any) {
		for _, pair := range c.get(action, "headers").items() {
			name, text, _ := strings.Cut(pair.text(), ":")
			if text, ok := kongTemplate(strings.TrimSpace(text)); ok {
				into[name] = text
			} else {
				k.left(pair, "is skipped: its template is not supported", "templates may refer to headers")
			}
		}
	}
	pairs("add", set)
	pairs("replace", set)
	pairs("append", add)
	for _, name := range c.get("remove", "headers").items() {
		header, _, _ := strings.Cut(name.text(), ":")
		remove = append(remove, header)
	}
	for _, pair := range c.get("rename", "headers").items() {
		from, to, _ := strings.Cut(pair.text(), ":")
		if response {
			k.left(pair, "is skipped: a response's headers cannot be renamed", "")
			continue
		}
		set[to] = "$" + variableOf(from)
		remove = append(remove, from)
	}
	for _, action := range []string{"add", "append", "replace", "remove", "rename"} {
		for _, m := range c.get(action).members() {
			if m.name != "headers" && m.name != "uri" && !m.empty() {
				k.left(m.value, "is skipped: only headers can be changed", "")
			}
		}
	}
	headers := map[string]any{}
	if len(set) > 0 {
		headers["set"] = set
	}
	if len(add) > 0 && response {
		var lines []any
		for _, name := range slices.Sorted(maps.Keys(add)) {
			lines = append(lines, name+": "+add[name].(string))
		}
		headers["add"] = lines
	} else if len(add) > 0 {
		headers["add"] = add
	}
	if len(remove) > 0 {
		headers["remove"] = remove
	}
	return headers
}

// kongHeader matches the header that a template names.
var kongHeader = regexp.MustCompile(`\$\(headers(?:\.([\w-]+)|\[["']([\w-]+)["']\])\)`)

// kongTemplate writes the headers in a template as APISIX does.
func kongTemplate(text string) (string, bool) {
	text = kongHeader.ReplaceAllStringFunc(text, func(found string) string {
		m := kongHeader.FindStringSubmatch(found)
		return "$" + variableOf(m[1]+m[2])
	})
	return text, !strings.Contains(text, "$(")
}

func (k *kong) transformRequest(p *kongPlugin, rewrite map[string]any) {
	defer p.config.plain()
	if headers := k.headers(p.config, false); len(headers) > 0 {
		rewrite["headers"] = headers
	}
	if uri := p.config.get("replace", "uri"); uri != nil {
		if strings.Contains(uri.text(), "$(") {
			k.left(uri, "is skipped: its template is not supported", "write it as regex_uri of proxy-rewrite")
			return
		}
		delete(rewrite, "regex_uri")
		rewrite["uri"] = uri.text()
	}
}
