package plugin

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// requestMutations compiles a checked field `headers` for requests. A header that it sets or removes
// cannot reach the upstream in another spelling.
func (o *Output) requestMutations(headers *structpb.Struct) []*mutationrulesv3.HeaderMutation {
	changes, _ := mutations(headers, catalog.InRequestHeaders)
	changes = o.claimHeaders(changes, catalog.InRequestHeaders, nil)
	o.noteIDs(changes)
	replaced, added := changedHeaders(changes)
	added = slices.DeleteFunc(added, func(name string) bool {
		return !slices.ContainsFunc(replaced, func(other string) bool { return catalog.SameHeader(name, other) })
	})
	return append(changes, otherSpellings(append(replaced, added...)...)...)
}

// responseMutations compiles a checked field `headers` for responses.
func (o *Output) responseMutations(headers *structpb.Struct) []*mutationrulesv3.HeaderMutation {
	changes, _ := mutations(headers, catalog.InResponseHeaders)
	conditional, _ := conditionalMutations(headers, catalog.InResponseHeaders) // APISIX lacks them, so their names stay
	for i, m := range changes {
		if h := m.GetAppend().GetHeader(); h != nil {
			h.Value = o.answerValue(h.Value)
			if i >= len(conditional) {
				h.Key = responseName(h.Key)
			}
		} else if name := responseName(m.GetRemove()); name != m.GetRemove() {
			changes[i] = removal(name)
		}
	}
	return changes
}

// responseName returns the response header that a name stands for. OpenResty reads _ as -.
func responseName(name string) string { return strings.ReplaceAll(name, "_", "-") }

// isKeptOnce reports whether nginx keeps one value of a header, so that adding to the header replaces it.
func isKeptOnce(name string, place catalog.Places) bool {
	if place == catalog.InResponseHeaders {
		return slices.Contains(onceInResponses, catalog.Dashed(name))
	}
	return slices.Contains(onceInRequests, strings.ToLower(name))
}

var (
	onceInRequests = strings.Fields(`accept-encoding authorization connection content-length content-type expect if-match if-modified-since
		if-none-match if-range if-unmodified-since keep-alive range referer transfer-encoding upgrade user-agent via`)
	onceInResponses = strings.Fields(`accept-ranges content-encoding content-length content-range content-type date etag expires last-modified
		location refresh server`)
)

// changedHeaders lists the headers that mutations set or remove, and those that they add to.
func changedHeaders(changes []*mutationrulesv3.HeaderMutation) (replaced, added []string) {
	for _, m := range changes {
		if option := m.GetAppend(); option != nil && option.AppendAction == corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD {
			added = append(added, option.Header.Key)
		} else {
			replaced = append(replaced, cmp.Or(m.GetRemove(), option.GetHeader().GetKey()))
		}
	}
	return replaced, added
}

// unreadSpellings lists the other spellings of the headers that mutations set or remove, for a
// route's list of headers to remove. Envoy removes those first, so spellings that a value reads stay.
func unreadSpellings(changes []*mutationrulesv3.HeaderMutation) []string {
	var others []string
	replaced, _ := changedHeaders(changes)
	for _, name := range replaced {
		for _, spelling := range catalog.Spellings(name) {
			read := slices.ContainsFunc(changes, func(m *mutationrulesv3.HeaderMutation) bool {
				return reads(m.GetAppend().GetHeader().GetValue(), spelling)
			})
			if !read && !essential(spelling) && !slices.Contains(replaced, spelling) && !slices.Contains(others, spelling) {
				others = append(others, spelling)
			}
		}
	}
	return others
}

// reads reports whether a format may depend on a header, which is in lower case.
func reads(format, header string) bool {
	format = strings.ToLower(format)
	return slices.ContainsFunc([]string{"(" + header + ")%", "(" + header + "?", "?" + header + ")%", "['" + header + "']"},
		func(operand string) bool { return strings.Contains(format, operand) })
}

// noteIDs puts the IDs of route and service into the route's metadata if a value needs them.
func (o *Output) noteIDs(changes []*mutationrulesv3.HeaderMutation) {
	for _, m := range changes {
		o.noteIDsFor(m.GetAppend().GetHeader().GetValue())
	}
}

func (o *Output) noteIDsFor(format string) {
	if strings.Contains(format, wire.FormatRouteID) || strings.Contains(format, wire.FormatServiceID) {
		o.NoteIDs()
	}
}

// NoteIDs puts the IDs of route and service into the route's metadata.
func (o *Output) NoteIDs() { o.note(wire.LogMetadata, nil) }

// answerValue completes the format of a response header for the object.
func (o *Output) answerValue(format string) string {
	o.noteIDsFor(format)
	if o.realIP {
		return strings.ReplaceAll(format, clientAddress, wire.RealClientFormat)
	}
	return format
}

// mutations translates headers: the conditional ones, then in API7's order add, set, remove.
func mutations(headers *structpb.Struct, place catalog.Places) ([]*mutationrulesv3.HeaderMutation, resource.Problems) {
	out, problems := conditionalMutations(headers, place)
	var put func(path, name string, v *structpb.Value, set bool)
	put = func(path, name string, v *structpb.Value, set bool) {
		if isHost(name) {
			return // Envoy does not let a filter change it, and API7 sends another
		}
		if values := v.GetListValue().GetValues(); len(values) > 0 {
			for i, one := range values {
				put(path+"["+strconv.Itoa(i)+"]", name, one, set && i == 0)
			}
			return
		}
		value, why := headerValue(v, place)
		switch why = cmp.Or(why, badHeader(name)); {
		case why != "":
			problems = append(problems, problemAt(path, resource.CodeUnsupported, why, variablesHint(place))...)
		case set, isKeptOnce(name, place):
			hasText := v.GetStringValue() != "" && catalog.Expand(v.GetStringValue(), func(string) string { return "" }) != ""
			out = append(out, replacement(strings.ToLower(name), value, hasText || (value != "" && v.GetStringValue() == ""), place)...)
		default:
			add := addition(strings.ToLower(name), value, corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD)
			add.GetAppend().KeepEmptyValue = place == catalog.InRequestHeaders && (value == "" || strings.Contains(value, "%REQ("))
			out = append(out, add)
		}
	}
	fields := headers.GetFields()
	add, set, remove := fields["add"].GetStructValue().GetFields(), fields["set"].GetStructValue().GetFields(), fields["remove"].GetListValue().GetValues()
	for _, name := range sortedKeys(add) {
		put(below("headers.add", name), name, add[name], false)
	}
	for i, v := range fields["add"].GetListValue().GetValues() { // as response-rewrite has it
		name, value, _ := strings.Cut(v.GetStringValue(), ":")
		put("headers.add["+strconv.Itoa(i)+"]", strings.TrimSpace(name), structpb.NewStringValue(strings.TrimSpace(value)), false)
	}
	for _, name := range sortedKeys(set) {
		put(below("headers.set", name), name, set[name], true)
	}
	for _, name := range plainHeaders(headers) {
		put(below("headers", name), name, fields[name], true)
	}
	for i, v := range remove {
		name := v.GetStringValue()
		if isHost(name) {
			continue
		}
		if why := badHeader(name); why != "" {
			problems = append(problems, problemAt("headers.remove["+strconv.Itoa(i)+"]", resource.CodeUnsupported, why, "")...)
			continue
		}
		out = append(out, removal(strings.ToLower(name)))
	}
	return out, problems
}

// conditionalMutations translates set_if_present and set_if_absent, in an order in which both see the
// headers as they arrived.
func conditionalMutations(headers *structpb.Struct, place catalog.Places) (out []*mutationrulesv3.HeaderMutation, problems resource.Problems) {
	translate := func(field string, action corev3.HeaderValueOption_HeaderAppendAction) {
		values := headers.GetFields()[field].GetStructValue().GetFields()
		for _, name := range sortedKeys(values) {
			value, why := headerValue(values[name], place)
			if why = cmp.Or(why, badHeader(name)); why == "" && place == catalog.InRequestHeaders && catalog.SameHeader(name, "x-real-ip") {
				why = "X-Real-IP is always present; use set"
			}
			if why != "" {
				problems = append(problems, problemAt(below("headers."+field, name), resource.CodeUnsupported, why, variablesHint(place))...)
				continue
			}
			m := addition(strings.ToLower(name), value, action)
			m.GetAppend().KeepEmptyValue = action == corev3.HeaderValueOption_OVERWRITE_IF_EXISTS // or the old value would stay
			out = append(out, m)
		}
	}
	translate("set_if_present", corev3.HeaderValueOption_OVERWRITE_IF_EXISTS)
	translate("set_if_absent", corev3.HeaderValueOption_ADD_IF_ABSENT)
	return out, problems
}

// conditionalSchema is the part of the schema of `headers` for conditionalMutations.
const conditionalSchema = `
	"set_if_present": {"type": "object", "additionalProperties": {}, "description": "Headers that are replaced only if they are present, before all other changes. An empty value leaves the header empty. Not in APISIX."},
	"set_if_absent": {"type": "object", "additionalProperties": {}, "description": "Headers that are set only if they are absent, before add, set and remove. Not in APISIX."},`

// replacement sets a header. As in APISIX, an empty value removes it. Envoy would skip the mutation
// and keep the old value.
func replacement(name, value string, neverEmpty bool, place catalog.Places) []*mutationrulesv3.HeaderMutation {
	set := addition(name, value, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD)
	isOwn := reads(value, name) && (place == catalog.InRequestHeaders || strings.Contains(value, "%RESP("))
	switch {
	case value == "":
		return []*mutationrulesv3.HeaderMutation{removal(name)}
	case neverEmpty:
	case !isOwn:
		return []*mutationrulesv3.HeaderMutation{removal(name), set}
	case strings.HasPrefix(value, "%CEL("): // a part of the header may be empty where the whole is not
		set.GetAppend().KeepEmptyValue = true
	}
	return []*mutationrulesv3.HeaderMutation{set}
}

// plainHeaders lists the keys of `headers` that are names of headers to set.
func plainHeaders(headers *structpb.Struct) []string {
	return slices.DeleteFunc(sortedKeys(headers.GetFields()), func(name string) bool {
		return slices.Contains([]string{"add", "set", "remove", "set_if_present", "set_if_absent"}, name)
	})
}

// mixedHeaders warns of names beside add, set or remove, which APISIX ignores.
func mixedHeaders(config Config) resource.Problems {
	headers := config.GetFields()["headers"].GetStructValue()
	if names := plainHeaders(headers); len(names) > 0 && len(names) < len(headers.GetFields()) {
		return difference(below("headers", names[0]), "is set, although APISIX ignores names beside add, set and remove", "move it into set, or remove it")
	}
	return nil
}

// clientHeaders warns of changes to the headers that APISIX writes after all plugins, unless they end with the same address.
func clientHeaders(config Config) (problems resource.Problems) {
	changes, _ := mutations(config.GetFields()["headers"].GetStructValue(), catalog.InRequestHeaders)
	last := map[string]string{}
	for _, m := range changes {
		last[changedHeader(m)] = m.GetAppend().GetHeader().GetValue()
	}
	if value, changed := last[realIPHeader]; changed && value != clientAddress {
		problems = difference("headers", "changes the X-Real-IP that the upstream gets; in APISIX that is always the client's address", "to take the address from a header, use real-ip")
	}
	if value, changed := last["x-forwarded-for"]; changed && value != clientAddress {
		problems = append(problems, difference("headers", "changes all of X-Forwarded-For; APISIX appends the client's address afterwards", "")...)
	}
	return problems
}

// checkHeaderLengths refuses headers that are too long for Envoy.
func checkHeaderLengths(config Config) resource.Problems {
	var problems resource.Problems
	found, _ := mutations(config.GetFields()["headers"].GetStructValue(), catalog.InResponseHeaders) // has all variables, in their longest form
	for _, m := range found {
		if h := m.GetAppend().GetHeader(); resource.HeaderFault(h.GetValue()) != "" {
			problems = append(problems, problemAt("headers", resource.CodeInvalid, "the value of "+h.GetKey()+" "+resource.HeaderFault(h.GetValue()), "")...)
		}
	}
	return problems
}

var headerName = regexp.MustCompile("^[-!#$%&'*+.^_`|~0-9A-Za-z]+$")

func badHeader(name string) string {
	switch {
	case !headerName.MatchString(name):
		return "not a valid header name"
	case isHost(name):
		return "Envoy does not let a filter change Host; use host"
	}
	return ""
}

// headerValue writes a value as Envoy's substitution format.
func headerValue(v *structpb.Value, place catalog.Places) (value, why string) {
	switch k := v.GetKind().(type) {
	case *structpb.Value_NumberValue:
		return number(k.NumberValue), ""
	case *structpb.Value_StringValue:
		value = k.StringValue
	default:
		return "", "must be a string or a number"
	}
	if strings.ContainsAny(value, "\x00\r\n") {
		return "", "must not contain line breaks"
	}
	value = catalog.Expand(strings.ReplaceAll(value, "%", "%%"), func(name string) string {
		variable := catalog.VariableNamed(name)
		switch {
		case !variable.UsableIn(place):
			why = "the variable $" + name + " is not supported"
		case place != catalog.InResponseHeaders:
		case name == "uri", name == "http_host": // the request's may have been rewritten
			return variable.LogFormat()
		case name == "request_uri":
			return wire.LoggedPath + catalog.VariableNamed("is_args").Format() + catalog.VariableNamed("args").Format()
		}
		return variable.Format()
	})
	return value, why
}
