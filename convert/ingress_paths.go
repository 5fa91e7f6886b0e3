package convert

import (
	"cmp"
	"maps"
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/closed"
	"github.com/musterhq/muster/resource"
)

const (
	// exactPriority puts an Exact path before the same Prefix.
	exactPriority = 1
	// regexCharacters make a path look like a regular expression. A dot alone does not.
	regexCharacters = `()[]{}^$|?+*\`
)

func pathOf(path *value) string { return cmp.Or(path.get("path").text(), "/") }

func isChallenge(path string) bool {
	return strings.HasPrefix(path+"/", "/.well-known/acme-challenge/") && !strings.Contains(path, "|")
}

// usesRegex reports whether the Ingress itself asks for regular expressions.
func (i ingress) usesRegex() bool {
	return i.flag(false, "use-regex") || i.note("rewrite-target") != nil
}

// byRegex reports whether ingress-nginx matches a path as a regular expression.
func (i ingress) byRegex(h Host, path string) bool {
	return i.nginx && h.Regex && (strings.ContainsAny(path, regexCharacters) || !isChallenge(path))
}

// pathKey is equal for the paths that take the same requests. nil is the default backend.
func (k *kubernetes) pathKey(i ingress, host string, path *value) string {
	kind, text := path.get("pathType").text(), pathOf(path)
	switch {
	case path == nil:
		kind = "default"
	case i.apisix:
		if kind, text = i.apisixPath(path); kind == "Prefix" && text == "/" {
			kind = "ImplementationSpecific"
		}
	case i.byRegex(k.host(host), text):
		kind = "ImplementationSpecific"
	case kind == "Prefix" && text != "/":
		text = strings.TrimSuffix(text, "/")
	case kind != "Exact":
		kind = "ImplementationSpecific"
	}
	return host + " " + kind + " " + text
}

// matchPath gives a route the URIs, conditions and priority of a path.
func (k *kubernetes) matchPath(i ingress, r *kubeRoute, h Host, path *value) {
	text, kind := pathOf(path), oneOf(path.get("pathType"), "Prefix", "Exact", "ImplementationSpecific")
	free, special := kind != "Exact" && kind != "Prefix", strings.ContainsAny(text, regexCharacters)
	switch {
	case i.apisix:
		k.matchAPISIXPath(i, r, path)
		return
	case i.byRegex(h, text):
		k.matchNginxRegex(i, r, path)
		return
	case !i.nginx && special && i.flag(false, "use-regex"), !i.forNginx && free && special && !isGlob(text):
		k.matchRegex(r, strings.TrimPrefix(text, "/~"), path) // "/~" is Kong's mark
		return
	case kind == "Exact":
		r.Uris, r.Priority = []string{literalURI(text)}, proto.Int32(exactPriority)
	case kind == "Prefix":
		r.Uris = prefix(literalURI(text))
	case !i.forNginx:
		r.Uris = []string{literalURI(strings.TrimSuffix(text, "*")) + "*"}
		return
	default:
		r.Uris = []string{literalURI(text) + "*"}
	}
	if _, valid := plainRegex(text); special && valid {
		r.literal = text
	} else if special && free {
		k.left(path, matchedLiterally, "add use-regex if it is a regular expression")
	}
}

const matchedLiterally = "is matched literally, as by ingress-nginx without use-regex"

// isGlob reports whether a path has no special character but a star at its end, which does not follow a dot.
func isGlob(path string) bool {
	return !strings.ContainsAny(strings.TrimSuffix(path, "*"), regexCharacters) && !strings.HasSuffix(path, ".*")
}

// guardLiterals reports the paths that look like regular expressions and are none. One with an access
// control gets a second route for the requests that it seems to match, so that no wider route takes them.
func (k *kubernetes) guardLiterals(s *kubeService) {
	guarded := func(p plugins) bool {
		return closed.Is(p) || slices.ContainsFunc(slices.Collect(maps.Keys(p)), IsGuard)
	}
	for _, of := range s.routes {
		switch {
		case of.literal == "":
		case !guarded(s.GetPlugins()) && !guarded(of.GetPlugins()):
			k.left(of.from, matchedLiterally, "add use-regex if it is a regular expression")
		default:
			r := of.variant("as a pattern")
			if isGlob(of.literal) {
				r.Uris = []string{literalURI(strings.TrimSuffix(of.literal, "*")) + "*"}
			} else {
				k.matchRegex(r, of.literal, of.from)
			}
			r.Priority = proto.Int32(int32(len(of.literal)))
			s.routes = append(s.routes, r)
			k.left(of.from, "is also matched as a pattern, to keep its access control; ingress-nginx matches it only literally without use-regex",
				"add use-regex, or use a Prefix path")
		}
	}
}

// literalURI escapes the characters that are special in the URIs of routes.
func literalURI(path string) string {
	return strings.NewReplacer("*", "%2A", "/:", "/%3A", "?", "%3F", "#", "%23").Replace(path)
}

// matchRegex matches the start of the path by a regular expression, in the order of literal prefixes.
func (k *kubernetes) matchRegex(r *kubeRoute, regex string, from *value) {
	if _, err := withoutGroups(regex); err != nil {
		r.Uris, r.Priority = []string{closed.Prefix(regex)}, proto.Int32(int32(len(regex)))
		k.closeRoute(r.Route, "its path is not a valid RE2 regular expression", from)
		return
	}
	var condition string
	if r.Uris, condition = urisOf(regex); condition != "" {
		r.Priority = proto.Int32(int32(len(regex)))
		r.require("uri", "~~", condition)
	}
}

// matchNginxRegex matches a path on a host with regular expressions. There ingress-nginx turns every
// path, whatever its type, into `location ~* ^PATH`, and the first that matches wins. So all routes
// have the same URI, and only their priorities order them.
func (k *kubernetes) matchNginxRegex(i ingress, r *kubeRoute, path *value) {
	text, kind := pathOf(path), path.get("pathType").text()
	r.Priority = proto.Int32(regexPriority(text))
	rest, ahead := withoutLookahead(text)
	regex, valid := plainRegex(rest)
	switch {
	case valid && ahead != nil:
		r.require(ahead...)
	case valid:
	case !i.usesRegex() && (kind == "Exact" || kind == "Prefix"):
		regex = regexp.QuoteMeta(text)
	default:
		regex = regexp.QuoteMeta(strings.TrimSuffix(closed.Prefix(text), "*"))
		k.closeRoute(r.Route, "its path must be an RE2 regular expression with anchors only at its ends", path)
	}
	if regex != "/" && regex != "" {
		r.require("uri", "~*", "^"+regex)
	}
}

// leadingLookahead matches a path that is literal up to a negative look-ahead, which may open a group,
// and has no capturing group inside.
var leadingLookahead = regexp.MustCompile(`^\^?([\w/-]*)(\(?)\(\?!((?:[^()\[\\]|\\[./-]|\(\?:[^()\[\\]*\))+)\)([^?*+{].*|)$`)

// withoutLookahead takes such a look-ahead out of a path, and returns it as a condition. The groups keep
// their numbers. It returns any other path as it is, with nil.
func withoutLookahead(path string) (rest string, condition []any) {
	m := leadingLookahead.FindStringSubmatch(path)
	if m == nil {
		return path, nil
	}
	start, group, ahead, end := m[1], m[2], m[3], m[4]
	excluded, valid := plainRegex(start + "(?:" + ahead + ")")
	// The look-ahead must apply to every match, and only once.
	if !valid || strings.Contains(end, "|") || (group != "" && !slices.Contains([]string{".*)", ".+)"}, strings.TrimSuffix(end, "$"))) {
		return path, nil
	}
	return start + group + end, []any{"uri", "!", "~*", "^" + excluded}
}

// plainRegex returns a path's regular expression as a condition takes it: without an end that matches
// anything, since conditions allow `$` only at the end.
func plainRegex(path string) (regex string, valid bool) {
	regex = strings.TrimPrefix(path, "^")
	if _, err := regexp.Compile(regex); err != nil {
		return "", false
	}
	for _, end := range []string{"(.*)?", "(.*)$", "(.*)", ".*$", ".*"} {
		if start, found := strings.CutSuffix(regex, end); found && !strings.HasSuffix(start, `\`) {
			regex = start
			break
		}
	}
	re, err := syntax.Parse(regex, syntax.Perl)
	return regex, err == nil && !hasInnerAnchor(re, true, true)
}

// hasInnerAnchor reports whether a part of a regular expression, which may be its first or last, has an
// anchor other than ^ at the start and $ at the end.
func hasInnerAnchor(re *syntax.Regexp, first, last bool) bool {
	switch re.Op {
	case syntax.OpBeginText:
		return !first
	case syntax.OpEndText:
		return !last
	case syntax.OpBeginLine, syntax.OpEndLine, syntax.OpWordBoundary, syntax.OpNoWordBoundary:
		return true
	}
	whole := re.Op == syntax.OpCapture || re.Op == syntax.OpAlternate
	for n, sub := range re.Sub {
		joined := re.Op == syntax.OpConcat
		if hasInnerAnchor(sub, first && (whole || (joined && n == 0)), last && (whole || (joined && n == len(re.Sub)-1))) {
			return true
		}
	}
	return false
}

// regexPriority orders paths as ingress-nginx does, by their length as written, and depends on no other
// path. Among those of one length it puts the higher bytes first; here the longer literal start stands
// for that, and then the number of letters and digits, which agrees where a group or a dot competes with them.
func regexPriority(path string) int32 {
	literal := strings.IndexAny(path+".", regexCharacters+".")
	letters := 0
	for _, c := range path {
		if unicode.IsLetter(c) || unicode.IsDigit(c) {
			letters++
		}
	}
	return int32(100_000*min(len(path), 20_000) + 200*min(literal, 499) + 2*min(letters, 99))
}

var variable = regexp.MustCompile(`\$(?:\d|[A-Za-z_]\w*|\{\w+\})`)

// replaceVariables replaces the nginx variables in a text for whose names there is a replacement.
func replaceVariables(text string, replace func(name string) (string, bool)) string {
	return variable.ReplaceAllStringFunc(text, func(written string) string {
		if replacement, found := replace(strings.Trim(written, "${}")); found {
			return replacement
		}
		return written
	})
}

// rewritePath adds rewrite-target to the configuration of proxy-rewrite. A target that cannot be
// converted closes the route: the backend would get paths that the Ingress never sends to it.
func (k *kubernetes) rewritePath(i ingress, r *kubeRoute, rewrite map[string]any, path *value) {
	if k.rewriteAsAPISIX(i, r, rewrite) {
		return
	}
	from, text := i.note("rewrite-target"), pathOf(path)
	target := strings.TrimSpace(from.text())
	if from == nil || path == nil || target == text {
		return
	}
	// nginx replaces the whole path, not only what matched.
	rest, _ := withoutLookahead(text)
	if _, err := regexp.Compile(rest); err != nil { // it is matched literally, or its route is closed
		rest = regexp.QuoteMeta(text)
	}
	pattern := "^(?:" + strings.TrimPrefix(rest, "^") + ").*"
	if i.nginx {
		pattern = "(?i)" + pattern
	}
	re, err := regexp.Compile(pattern)
	if err != nil {
		k.closeRoute(r.Route, "its path is not a valid RE2 regular expression", path)
		return
	}
	var groups, unknown bool
	target = replaceVariables(target, func(name string) (string, bool) {
		n, err := strconv.Atoi(name)
		unknown = unknown || err != nil
		groups = groups || (err == nil && n <= re.NumSubexp())
		return "", n > re.NumSubexp()
	})
	change := map[string]any{"uri": target}
	if groups {
		change = map[string]any{"regex_uri": []string{pattern, target}}
	}
	plugin := "proxy-rewrite"
	if i.nginx && (strings.HasPrefix(target, "http://") || strings.HasPrefix(target, "https://")) {
		plugin, change["ret_code"], change["append_query_string"] = "redirect", 302.0, true
	}
	// As in nginx the request's query follows that of the target, but there a final ? removes it.
	start, _, _ := strings.Cut(target, "?")
	switch {
	case unknown || (plugin != "redirect" && (strings.Contains(start, "://") || strings.HasSuffix(target, "?"))) || !k.accepts(plugin, change):
		k.closeRoute(r.Route, "this rewrite-target is not supported: it must be a URL, or a path that does not end with ?, with no variables but $1 to $9", from)
	case plugin == "redirect":
		k.add(r.GetPlugins(), resource.WhereRoute, plugin, change, from)
	default:
		maps.Copy(rewrite, change)
	}
}
