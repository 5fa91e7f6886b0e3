package convert

import (
	"cmp"
	"regexp"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/structpb"
)

// listOf returns vars, nil when there is no condition.
func listOf(conditions []any) *structpb.ListValue {
	if len(conditions) == 0 {
		return nil
	}
	list, err := structpb.NewList(listsOf(conditions).([]any))
	if err != nil {
		return nil // conditions hold strings and lists of them only
	}
	return list
}

// variableOf is nginx's variable for a header.
func variableOf(header string) string {
	return "http_" + strings.ToLower(strings.ReplaceAll(header, "-", "_"))
}

// headerCondition demands one of some values of a header; `~*` begins a regular expression.
func headerCondition(name string, values []string) []any {
	variable := variableOf(name)
	if len(values) != 1 {
		return []any{variable, "in", values}
	}
	if regex, marked := strings.CutPrefix(values[0], "~*"); marked {
		return []any{variable, "~*", regex}
	}
	return []any{variable, "==", values[0]}
}

// hosts returns the hosts that a route can name. Names with a star at their end become a
// condition for all of them; ports are dropped.
func hosts(names []string, vars []any) ([]string, []any) {
	var regexes []string
	open := false
	for i, name := range names {
		name, _, _ = strings.Cut(name, ":")
		names[i] = name
		open = open || strings.HasSuffix(name, "*")
		regex := regexp.QuoteMeta(name)
		regexes = append(regexes, strings.ReplaceAll(regex, `\*`, `.+`))
	}
	if open {
		return nil, append(vars, []any{"host", "~~", "^" + anyOf(regexes) + "$"})
	}
	return names, vars
}

// withoutGroups returns a regular expression of PCRE whose groups capture nothing, in a
// form that others can go around.
func withoutGroups(regex string) (string, error) {
	var b strings.Builder
	class := false
	for i := 0; i < len(regex); i++ {
		b.WriteByte(regex[i])
		rest := regex[i+1:]
		switch c := regex[i]; {
		case c == '\\' && rest != "":
			b.WriteByte(rest[0])
			i++
		case class:
			class = c != ']'
		case c == '[':
			class = true
		case c == '(' && !strings.HasPrefix(rest, "?"):
			b.WriteString("?:")
		case c == '(' && groupName.MatchString(rest):
			b.WriteString("?:")
			i += len(groupName.FindString(rest))
		}
	}
	out := strings.TrimPrefix(b.String(), "^")
	if strings.Contains(out, "|") {
		out = "(?:" + out + ")"
	}
	_, err := regexp.Compile(out)
	return out, err
}

var groupName = regexp.MustCompile(`^\?P?<\w+>`)

// uriOf returns the URI for what a regular expression of paths matches, and a condition
// where the URI alone would take more.
func uriOf(regex string) (uri, condition string) {
	whole, ended := strings.CutSuffix(regex, "$")
	if strings.HasSuffix(whole, `\`) {
		whole, ended = regex, false
	}
	segments := strings.Split(strings.ReplaceAll(strings.TrimPrefix(whole, "^"), "[^/]+", anySegment), "/")
	simple := segments[0] == ""
	for i, segment := range segments {
		if m := parameter.FindStringSubmatch(segment); ended && m != nil {
			segments[i] = ":" + cmp.Or(m[1], "part")
			continue
		}
		re, err := regexp.Compile(segment)
		if err != nil {
			simple = false
			break
		}
		text, literal := re.LiteralPrefix()
		simple = simple && (literal || segment == "") && isText(text)
		segments[i] = text
	}
	switch {
	case simple && ended:
		return strings.Join(segments, "/"), ""
	case simple:
		return strings.Join(segments, "/") + "*", ""
	}
	regex, err := withoutGroups(regex)
	if err != nil {
		return "/*", ""
	}
	text, _ := regexp.MustCompile(regex).LiteralPrefix()
	if at := strings.IndexAny(text, "*:"); at >= 0 {
		text = text[:at]
	}
	if !strings.HasPrefix(text, "/") {
		text = "/"
	}
	return text + "*", "^" + regex
}

// wholePath is uriOf for a regular expression that must match the whole path. One that is not valid
// stays as a condition, for which the route is refused.
func wholePath(regex string) (uri, condition string) {
	if _, err := withoutGroups(regex); err != nil {
		return "/*", regex
	}
	return uriOf(grouped(strings.TrimSuffix(strings.TrimPrefix(regex, "^"), "$")) + "$")
}

// grouped keeps the alternatives of a regular expression together.
func grouped(regex string) string {
	if strings.Contains(regex, "|") {
		return "(?:" + regex + ")"
	}
	return regex
}

// urisOf is uriOf for regular expressions that need not match the whole path.
func urisOf(regex string) (uris []string, condition string) {
	regex = strings.TrimPrefix(regex, "^")
	if open, found := strings.CutSuffix(regex, "$"); found && strings.HasSuffix(open, "*)") {
		regex = open // .* goes to the end anyway
	}
	for _, end := range pathEnds {
		text, found := strings.CutSuffix(regex, end.regex)
		if !found {
			continue
		}
		re, err := regexp.Compile(text)
		if err != nil {
			break
		}
		start, literal := re.LiteralPrefix()
		if !literal && text != "" || !isText(start) || start == "" && end.uris[0] != "/*" {
			break
		}
		for _, uri := range end.uris {
			if start+uri != "" {
				uris = append(uris, start+uri)
			}
		}
		return uris, ""
	}
	uri, condition := uriOf(strings.ReplaceAll(regex, "(/|$)(.*)", "(?:/.*)?$"))
	return []string{uri}, condition
}

// pathEnds are usual ends of regular expressions, and what they let follow.
var pathEnds = []struct {
	regex string
	uris  []string
}{
	{"(/|$)(.*)", []string{"", "/*"}},
	{"(?:/|$)(.*)", []string{"", "/*"}},
	{"(/.*)?", []string{"", "/*"}},
	{"(/|$)", []string{"", "/*"}},
	{"/?(.*)", []string{"*"}},
	{"/(.*)", []string{"/*"}},
	{"(/.*)", []string{"/*"}},
	{"/.*", []string{"/*"}},
	{"(.*)", []string{"*"}},
	{".*", []string{"*"}},
	{"", []string{"*"}},
}

// prefix returns the URIs for a path and what lies below it.
func prefix(path string) []string {
	path = strings.TrimSuffix(path, "/")
	if path == "" {
		return []string{"/*"}
	}
	return []string{path, path + "/*"}
}

// durationOf reads `1m30s`, `500ms` or a number of seconds; 0 when there is none.
func durationOf(v *value) float64 {
	if d, err := time.ParseDuration(v.text()); err == nil {
		return d.Seconds()
	}
	return v.number(0)
}

// anySegment is [^/]+ without a slash at which a path would be split.
const anySegment = `[^\x2f]+`

// parameter matches what stands for one whole segment of a path, with or without a name.
var parameter = regexp.MustCompile(`^(?:\((?:\?P?<(\w+)>)?` + regexp.QuoteMeta(anySegment) + `\)|` + regexp.QuoteMeta(anySegment) + `)$`)

// isText says that a URI takes a text literally.
func isText(path string) bool {
	return !strings.Contains(path, "*") && !strings.Contains(path, "/:") && !strings.HasPrefix(path, ":")
}
