package convert

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/closed"
)

// kongMatch is what a route of Kong matches.
type kongMatch struct {
	hosts, methods []string
	// paths begin with ~ if they are regular expressions.
	paths []string
	// vars are the conditions on all paths.
	vars []any
	// rank and regexPriority are the parts of the precedence that all paths share.
	rank          string
	regexPriority float64
}

// match reads the conditions of a route. If one cannot be converted, the result matches more and the
// route is refused.
func (k *kong) match(r *kongRoute) kongMatch {
	if expression := r.get("expression"); expression.text() != "" {
		r.ignore("regex_priority")
		m, whole := parseKongExpression(expression.text())
		if !whole {
			r.refuse(expression, "only simple conditions on the path, host, method, protocol and headers that are joined by && are converted")
		}
		k.checkPorts(r, expression, m.hosts)
		m.rank = fmt.Sprintf("9%020.0f", max(r.get("priority").number(0), 0))
		return m.normalized()
	}
	r.ignore("priority")
	field := func(name string) *value { return k.field(r.value, "route", name) }
	m := kongMatch{hosts: field("hosts").texts(), methods: field("methods").texts(), regexPriority: field("regex_priority").number(0)}
	for _, path := range field("paths").texts() {
		old := k.files[r.file].old
		if old && !onlyText.MatchString(path) {
			path = "~" + path
		}
		if covering, found := coverReferences(path); found { // whose length, and so its rank, is unknown
			path, m.regexPriority = covering, math.MaxInt32
		}
		m.paths = append(m.paths, alternatives(path, old)...)
	}
	headers := field("headers")
	if headers.fields() == nil {
		headers.expect("an object")
	}
	for _, header := range headers.members() {
		m.vars = append(m.vars, kongHeaderCondition(header.name, header.texts()))
	}
	// As get_priority in Kong's router: the number of kinds of conditions, hosts without wildcards,
	// the number of headers.
	kinds, plain := 0, 0
	for _, name := range []string{"sources", "destinations"} {
		if v := r.peek(name); v != nil && !v.empty() {
			kinds++
		}
	}
	for _, name := range kongConditions {
		if v := field(name); v != nil && !v.empty() {
			kinds++
			k.references(v, func(v *value) { r.refuse(v, "a condition is a reference") })
		}
	}
	if len(m.hosts) > 0 && !strings.Contains(strings.Join(m.hosts, ""), "*") {
		plain = 1
	}
	m.rank = fmt.Sprintf("%d%d%03d", kinds, plain, len(m.vars))
	switch snis := field("snis").texts(); {
	case len(snis) == 0:
	case slices.ContainsFunc(m.hosts, func(host string) bool { return !amongServerNames(host, snis) }):
		r.refuse(field("snis"), "server names are not compared, and these do not cover the route's hosts")
	default:
		k.left(field("snis"), "is not compared: the route matches requests by their host", "")
		if len(m.hosts) == 0 {
			m.hosts = snis
		}
	}
	m.coverReferences()
	k.checkPorts(r, cmp.Or(field("hosts"), field("snis")), m.hosts)
	return m.normalized()
}

// amongServerNames reports whether a route's snis have a host, which may have a port or be a wildcard.
func amongServerNames(host string, snis []string) bool {
	host, _, _ = strings.Cut(strings.ToLower(host), ":")
	return slices.ContainsFunc(snis, func(sni string) bool {
		before, after, wildcard := strings.Cut(strings.ToLower(sni), "*")
		if !wildcard {
			return host == before
		}
		return len(host) > len(before+after) && strings.HasPrefix(host, before) && strings.HasSuffix(host, after)
	})
}

// checkPorts refuses a route that has a host only on other ports than the public ones, since muster would serve it on all.
func (k *kong) checkPorts(r *kongRoute, at *value, hosts []string) {
	public, ports := map[string]bool{}, false
	for _, host := range hosts {
		name, port, found := strings.Cut(strings.ToLower(host), ":")
		public[name], ports = public[name] || !found || port == "80" || port == "443", ports || found
	}
	switch {
	case slices.Contains(slices.Collect(maps.Values(public)), false):
		r.refuse(at, "a host has a port other than 80 and 443, and muster matches hosts on every port; `listener_ids` serves a route on one")
	case ports:
		k.left(at, "is converted without ports: the route matches its hosts on every port", "use listener_ids to serve the route on one port")
	}
}

// kongConditions are the fields by which routes without an expression match HTTP requests.
var kongConditions = []string{"methods", "hosts", "headers", "snis", "paths"}

// coverReferences makes the methods and hosts match whatever their references stand for.
func (m *kongMatch) coverReferences() {
	if slices.ContainsFunc(m.methods, kongReference.MatchString) {
		m.methods = nil
	}
	for i, host := range m.hosts {
		if texts := kongReference.Split(host, -1); len(texts) == 2 && texts[0] == "" && strings.HasPrefix(texts[1], ".") {
			m.hosts[i] = "*" + texts[1]
		} else if len(texts) > 1 {
			m.hosts[i] = texts[0] + "*"
		}
	}
}

// coverReferences returns a path that matches whatever the references in another stand for.
func coverReferences(path string) (covering string, found bool) {
	regex, isRegex := strings.CutPrefix(path, "~")
	texts := kongReference.Split(regex, -1)
	for i := 0; i < len(texts) && !isRegex; i++ {
		texts[i] = regexp.QuoteMeta(texts[i])
	}
	return "~" + strings.Join(texts, ".*"), len(texts) > 1
}

// alternatives makes a path of each top-level alternative of a regular expression. Kong 3 anchors only
// the first: ~/a|/b also matches /x/b.
func alternatives(path string, anchorsAll bool) (paths []string) {
	regex, isRegex := strings.CutPrefix(path, "~")
	if !isRegex {
		return []string{path}
	}
	flags, one, depth := "", "", 0
	for _, token := range append(regexToken.FindAllString(regex, -1), "") {
		switch {
		case token == "", token == "|" && depth == 0:
			paths, one = append(paths, "~"+one), flags
			if !anchorsAll {
				one += anyStart
			}
			continue
		case token == "^" && (one == flags || one == flags+anyStart):
			one = flags
			continue
		case token == "(":
			depth++
		case token == ")":
			depth--
		case token[0] == '(' && depth == 0:
			flags += token
		}
		one += token
	}
	return paths
}

const anyStart = ".*?"

// regexToken matches an escape, a class, flags such as (?i), or any other character.
var regexToken = regexp.MustCompile(`(?s)\\.|\[\^?\]?(?:\\.|\[:\w+:\]|[^\]])*\]|\(\?[a-z-]+\)|.`)

// onlyText matches the paths that were not regular expressions before format 3.0.
var onlyText = regexp.MustCompile(`^[a-zA-Z0-9._~/%-]*$`)

var routeMethods = []string{"GET", "POST", "PUT", "DELETE", "PATCH", "HEAD", "OPTIONS", "CONNECT", "TRACE", "PURGE"}

// normalized moves what a route's hosts and methods cannot hold into conditions.
func (m kongMatch) normalized() kongMatch {
	for i, host := range m.hosts {
		m.hosts[i] = strings.ToLower(host)
	}
	for i, method := range m.methods {
		m.methods[i] = strings.ToUpper(method)
	}
	m.hosts, m.vars = hosts(m.hosts, m.vars)
	m.hosts, m.methods, m.paths = distinct(m.hosts), distinct(m.methods), distinct(m.paths)
	if slices.ContainsFunc(m.methods, func(method string) bool { return !slices.Contains(routeMethods, method) }) {
		m.methods, m.vars = nil, append(m.vars, []any{"request_method", "in", m.methods})
	}
	return m
}

// distinct removes repetitions in place, and keeps the order.
func distinct(list []string) []string {
	seen := make(map[string]bool, len(list))
	return slices.DeleteFunc(list, func(s string) bool {
		again := seen[s]
		seen[s] = true
		return again
	})
}

// kongHeaderCondition demands one of some values of a header, in any case.
func kongHeaderCondition(name string, values []string) []any {
	if slices.ContainsFunc(values, kongReference.MatchString) {
		values = []string{"~*.*"}
	}
	if all := strings.Join(values, ""); strings.ToLower(all) == strings.ToUpper(all) && !strings.Contains(all, "~*") {
		return headerCondition(name, values)
	}
	regexes := make([]string, len(values))
	for i, text := range values {
		regex, marked := strings.CutPrefix(text, "~*")
		regexes[i] = regex
		if !marked {
			regexes[i] = "^" + regexp.QuoteMeta(text) + "$"
		}
	}
	return []any{variableOf(name), "~*", strings.Join(regexes, "|")}
}

// kongPath is one path of a route. Kong ranks each by itself.
type kongPath struct {
	ordered
	// prefix is the path if it is not a regular expression.
	prefix string
	vars   []any
	// fault is why the path cannot be converted. The URI then covers it.
	fault error
}

// split returns the paths of a match.
func (m kongMatch) split() []*kongPath {
	paths := m.paths
	if len(paths) == 0 {
		paths = []string{""}
	}
	var all []*kongPath
	for _, path := range paths {
		p := &kongPath{ordered: ordered{hosts: m.hosts, methods: m.methods}, vars: slices.Clone(m.vars)}
		if expression, isRegex := strings.CutPrefix(path, "~"); isRegex {
			p.rank = fmt.Sprintf("%s1%011.0f", m.rank, min(max(m.regexPriority, math.MinInt32), math.MaxInt32)-math.MinInt32)
			p.fromRegex(expression)
		} else {
			p.rank = fmt.Sprintf("%s0%011d", m.rank, len(path))
			p.fromPrefix(path)
		}
		p.uri = notInURIs.Replace(p.uri)
		all = append(all, p)
	}
	return all
}

// notInURIs escapes the characters that Kong takes literally and a route's URI cannot have.
var notInURIs = strings.NewReplacer("{", "%7B", "}", "%7D", " ", "%20", "?", "%3F", "#", "%23")

func (p *kongPath) fromPrefix(path string) {
	if path == "" {
		path = "/"
	}
	p.prefix, p.uri, p.regex = path, path+"*", regexp.QuoteMeta(path)
	if !isText(path) {
		p.fromRegex(p.regex)
	}
}

func (p *kongPath) fromRegex(expression string) {
	if start, found := strings.CutSuffix(strings.TrimSuffix(expression, "$"), "(/|$)(.*)"); found { // conditions have $ only at the end
		expression = start + "(/.*)?$"
	}
	rest, lookahead := splitLookahead(expression)
	if p.regex, p.fault = withoutGroups(rest); p.fault != nil {
		p.uri, p.regex = closed.Prefix(expression), ""
		return
	}
	uri, condition := uriOf(rest)
	p.uri = uri
	if condition != "" {
		p.vars = append(p.vars, []any{"uri", "~~", condition})
	}
	if lookahead != nil {
		p.vars = append(p.vars, lookahead)
	}
}

// lookahead matches a literal start, the sign and the content of a look-ahead, and the rest. The
// content may have groups, but no nested ones.
var lookahead = regexp.MustCompile(`^\^?((?:[\w/-]|\\[./-])*)\(\?([!=])((?:[^()\\\[]|\\.|\[[^\]]*\]|\([^()]*\))*)\)([^?*+{].*|)$`)

// splitLookahead takes a look-ahead that follows literal text out of a regular expression of paths, and
// returns it as a condition. It returns any other expression as it is, with nil.
func splitLookahead(regex string) (rest string, condition []any) {
	m := lookahead.FindStringSubmatch(regex)
	if m == nil || len(splitOutside(m[4], "|")) > 1 {
		return regex, nil
	}
	ahead, err := withoutGroups(m[1] + "(?:" + m[3] + ")")
	switch {
	case err != nil:
		return regex, nil
	case m[2] == "!":
		return m[1] + m[4], []any{"uri", "!", "~~", "^" + ahead}
	}
	return m[1] + m[4], []any{"uri", "~~", "^" + ahead}
}

// splitOutside splits a text at the separators that are outside parentheses and double quotes.
func splitOutside(text, separator string) []string {
	var parts []string
	depth, quoted, start := 0, false, 0
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == '(':
			depth++
		case c == ')':
			depth--
		case depth == 0 && strings.HasPrefix(text[i:], separator):
			parts, start = append(parts, text[start:i]), i+len(separator)
			i = start - 1
		}
	}
	return append(parts, text[start:])
}

// kongPredicate matches a comparison of Kong's expressions with a plain or a raw string.
var kongPredicate = regexp.MustCompile(`^(http\.(?:path|host|method|headers\.\w+)|net\.protocol)\s*(==|\^=|~)\s*(?:"([^"\\]*)"|r#"([^"]*)"#)$`)

// parseKongExpression reads the terms of an expression that are joined by &&, and reports whether it
// understood all. Leaving a term out only widens the match.
func parseKongExpression(expression string) (m kongMatch, whole bool) {
	terms := splitOutside(expression, "&&")
	if len(terms) > 1 && len(splitOutside(expression, "||")) > 1 {
		return m, false
	}
	fields := map[string]*[]string{"http.path": &m.paths, "http.host": &m.hosts, "http.method": &m.methods}
	whole = true
	for _, term := range terms {
		field, values := kongAlternatives(term)
		switch header, isHeader := strings.CutPrefix(field, "http.headers."); {
		case fields[field] != nil && *fields[field] == nil:
			*fields[field] = values
		case isHeader:
			m.vars = append(m.vars, []any{variableOf(header), "in", values})
		case field == "net.protocol" && slices.Contains(values, "http") && slices.Contains(values, "https"):
		case field == "net.protocol" && len(values) == 1 && (values[0] == "http" || values[0] == "https"):
			m.vars = append(m.vars, []any{"scheme", "==", values[0]})
		default:
			whole = false
		}
	}
	return m, whole
}

// kongAlternatives reads comparisons of one field that are joined by ||. The field is "" for any other term.
func kongAlternatives(term string) (field string, values []string) {
	unwrapped := func(text string) string {
		if text = strings.TrimSpace(text); strings.HasPrefix(text, "(") && strings.HasSuffix(text, ")") && len(splitOutside(text, "||")) == 1 {
			return strings.TrimSpace(text[1 : len(text)-1])
		}
		return text
	}
	for _, one := range splitOutside(unwrapped(term), "||") {
		m := kongPredicate.FindStringSubmatch(unwrapped(one))
		if m == nil || (field != "" && field != m[1]) {
			return "", nil
		}
		text := m[3] + m[4]
		switch field = m[1]; {
		case field != "http.path" && (m[2] != "==" || text == "" || strings.Contains(text, "*")), m[2] == "~" && !strings.HasPrefix(text, "^"), kongReference.MatchString(text):
			return "", nil
		case field == "http.path" && m[2] == "==":
			text = "~" + regexp.QuoteMeta(text) + "$"
		case m[2] == "~":
			values = append(values, alternatives("~"+text, false)...)
			continue
		}
		values = append(values, text)
	}
	return field, values
}
