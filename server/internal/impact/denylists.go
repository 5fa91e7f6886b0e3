package impact

import (
	"maps"
	"regexp/syntax"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
)

// denyList is the field of a guard in which each entry refuses more requests.
type denyList struct {
	field string
	// patterns is set if the entries are regular expressions. A flag in one can apply to those after it.
	patterns bool
}

// denyListOf returns the zero value for a plugin without a deny list.
func denyListOf(plugin string) denyList {
	switch plugin {
	case "ip-restriction", "consumer-restriction", "referer-restriction":
		return denyList{field: "blacklist"}
	case "ua-restriction":
		return denyList{field: "denylist", patterns: true}
	case "uri-blocker":
		return denyList{field: "block_rules", patterns: true}
	}
	return denyList{}
}

// onlyDeniesMore reports whether the plugin's deny list keeps all its entries, and every other field is equal. The
// plugin then admits no request that it refused before.
func (p pluginChange) onlyDeniesMore() bool {
	list := denyListOf(p.name)
	if list.field == "" || p.code || p.before == nil || p.after == nil {
		return false
	}
	was, restBefore := list.split(p.before)
	is, restAfter := list.split(p.after)
	if !proto.Equal(restBefore, restAfter) {
		return false
	}
	if list.patterns {
		return len(is) >= len(was) && slices.Equal(was, is[:len(was)]) &&
			!slices.ContainsFunc(was, endsInQuote) && !slices.ContainsFunc(is[len(was):], unbalanced)
	}
	kept := make(map[string]bool, len(is))
	for _, entry := range is {
		kept[entry] = true
	}
	return !slices.ContainsFunc(was, func(entry string) bool { return !kept[entry] })
}

// split returns the list's entries in a configuration, and the other fields.
func (l denyList) split(config *structpb.Struct) (entries []string, rest *structpb.Struct) {
	for _, entry := range config.GetFields()[l.field].GetListValue().GetValues() {
		entries = append(entries, entry.GetStringValue())
	}
	rest = &structpb.Struct{Fields: maps.Clone(config.GetFields())}
	delete(rest.Fields, l.field)
	return entries, rest
}

// endsInQuote reports whether a pattern may have a \Q without its \E. Where patterns are joined, the next one would
// become a part of its literal text.
func endsInQuote(pattern string) bool {
	return strings.LastIndex(pattern, `\Q`) > strings.LastIndex(pattern, `\E`)
}

// unbalanced reports whether a pattern is valid only inside a group, like `a)(b`. Where patterns are joined, the
// earlier ones would match only before its end.
func unbalanced(pattern string) bool {
	_, err := syntax.Parse(pattern, syntax.Perl)
	return err != nil
}
