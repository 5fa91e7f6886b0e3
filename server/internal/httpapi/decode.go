package httpapi

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// decode fills a request from the body, the path and the query. It refuses whatever it would have
// to ignore: a misspelt dry_run must not commit.
func (rt route) decode(req protoreflect.Message, path map[string]string, query url.Values, body []byte) error {
	if err := rt.decodeBody(req, body); err != nil {
		return err
	}
	for _, name := range rt.pathParameters() {
		if path[name] == "" {
			return invalid(name, "is required")
		}
		if r, ok := req.Interface().(*musterv1.UpdateGroupRequest); ok && r.GetGroup().GetId() != "" {
			continue // the path may have the name; see completePatch
		}
		if err := setField(req, fieldOfPath(req.Descriptor(), name), path[name]); err != nil {
			return err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(query)) {
		if field, _, _ := strings.Cut(name, "."); field == rt.body {
			return invalid(name, "belongs in the body")
		}
		for _, value := range query[name] {
			if err := setField(req, name, value); err != nil {
				return err
			}
		}
	}
	switch r := req.Interface().(type) {
	case *musterv1.CommitRequest:
		r.Lint = true
	case *musterv1.ListResourcesRequest: // its default hides the newer kinds from old gRPC clients
		r.Settings = r.GetSettings() || (len(r.GetKinds()) == 0 && !query.Has("settings"))
	}
	return nil
}

func fieldNamed(m protoreflect.MessageDescriptor, name string) protoreflect.FieldDescriptor {
	if f := m.Fields().ByJSONName(name); f != nil {
		return f
	}
	return m.Fields().ByTextName(name)
}

// inQuery reports whether a query parameter can hold the field.
func inQuery(f protoreflect.FieldDescriptor) bool {
	m := f.Message()
	return m == nil || m.FullName() == "google.protobuf.Timestamp" || m.FullName() == "google.protobuf.Duration"
}

// setField sets a field, such as key.kind, or appends to it.
func setField(m protoreflect.Message, path, value string) error {
	name, rest, nested := strings.Cut(path, ".")
	f := fieldNamed(m.Descriptor(), name)
	for ; nested && f != nil && !inQuery(f) && f.Cardinality() != protoreflect.Repeated && !wellKnown(f.Message()); f = fieldNamed(m.Descriptor(), name) {
		m = m.Mutable(f).Message()
		name, rest, nested = strings.Cut(rest, ".")
	}
	switch {
	case f == nil || nested || !inQuery(f):
		return invalid(path, "is not a known parameter: see /openapi.yaml")
	case !utf8.ValidString(value):
		return invalid(path, "is not valid UTF-8")
	case f.Enum() != nil:
		value = enumName(f.Enum(), value)
	}
	had, before := m.Has(f) && !f.IsList(), m.Get(f)
	if err := runtime.PopulateFieldFromPath(m.Interface(), name, value); err != nil {
		return invalid(path, fmt.Sprintf("%.64q is not %s", value, expected(f)))
	}
	if had && !m.Get(f).Equal(before) {
		return invalid(path, "is given twice, with different values")
	}
	return nil
}

// enumName returns the name of an enum value that a URL may abbreviate: nacked for
// DATA_PLANE_STATE_NACKED, routes for KIND_ROUTE.
func enumName(e protoreflect.EnumDescriptor, short string) string {
	if kind, err := resource.ParseKind(short); err == nil && e == kind.Descriptor() {
		return kind.String()
	}
	if name := enumPrefix(e) + strings.ToUpper(strings.ReplaceAll(short, "-", "_")); e.Values().ByName(protoreflect.Name(name)) != nil {
		return name
	}
	return short
}

func enumPrefix(e protoreflect.EnumDescriptor) string {
	return strings.TrimSuffix(string(e.Values().Get(0).Name()), "UNSPECIFIED")
}

func enumNames(e protoreflect.EnumDescriptor) []string {
	names := make([]string, e.Values().Len())
	for i := range names {
		names[i] = string(e.Values().Get(i).Name())
	}
	return names
}

// expected describes the values of a field, or of its elements.
func expected(f protoreflect.FieldDescriptor) string {
	switch f.Kind() {
	case protoreflect.EnumKind:
		return "one of " + strings.Join(enumNames(f.Enum())[1:], ", ")
	case protoreflect.BoolKind:
		return "true or false"
	case protoreflect.BytesKind:
		return "base64"
	case protoreflect.MessageKind:
		if f.Message().Name() == "Duration" {
			return "a duration such as 30s"
		}
		return "a time such as 2026-01-31T12:00:00Z"
	}
	return "a valid " + f.Kind().String()
}

func wellKnown(m protoreflect.MessageDescriptor) bool {
	return m.ParentFile().Package() == "google.protobuf"
}

func (rt route) decodeBody(req protoreflect.Message, body []byte) error {
	if len(bytes.TrimSpace(body)) == 0 {
		return nil
	}
	at := ""
	switch rt.body {
	case "":
		if rest, opens := bytes.CutPrefix(bytes.TrimSpace(body), []byte("{")); opens && string(bytes.TrimSpace(rest)) == "}" {
			return nil
		}
		return invalid("", "this operation takes no body: use query parameters")
	case wholeRequest:
	default:
		at, req = rt.body, req.Mutable(fieldNamed(req.Descriptor(), rt.body)).Message()
	}
	if protojson.Unmarshal(body, req.Interface()) == nil {
		return nil
	}
	if syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(body, &json.RawMessage{})); ok {
		return invalid("", fmt.Sprintf("the body is not JSON: %v at byte %d", syntax, syntax.Offset))
	}
	body, err := unmarshalOpaque(body, req)
	if err == nil {
		return nil
	}
	return locate(req.Descriptor(), body, at, err)
}

// position matches the start of protojson's errors, whose position is that in a fragment.
var position = regexp.MustCompile(`^proto:.(syntax error )?(\(line \d+:\d+\): )?`)

// locate returns the error for the innermost field that makes the JSON of a message invalid. protojson
// reports only a position, so it decodes the members one by one.
func locate(m protoreflect.MessageDescriptor, text []byte, at string, cause error) error {
	var members map[string]json.RawMessage
	if !wellKnown(m) && (json.Unmarshal(text, &members) != nil || members == nil) {
		if at == "" {
			return invalid("", "the body must be a JSON object")
		}
		return invalid(at, "must be an object")
	}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		f, path, value := fieldNamed(m, name), strings.TrimPrefix(at+"."+name, "."), members[name]
		if f == nil {
			return invalid(path, "is not a known field")
		}
		check := func(open string, part []byte, end string) error {
			return protojson.Unmarshal(fmt.Appendf(nil, `{"%s":%s%s%s}`, f.Name(), open, part, end), dynamicpb.NewMessage(m))
		}
		err := check("", value, "")
		if err == nil {
			continue
		}
		var list []json.RawMessage
		var entries map[string]json.RawMessage
		switch {
		case f.IsList() && json.Unmarshal(value, &list) != nil:
			return invalid(path, "must be an array")
		case f.IsMap() && json.Unmarshal(value, &entries) != nil:
			return invalid(path, "must be an object")
		case f.Cardinality() != protoreflect.Repeated:
			return locateValue(f, value, path, err)
		}
		for i, element := range list {
			if err := check("[", element, "]"); err != nil {
				return locateValue(f, element, fmt.Sprintf("%s[%d]", path, i), err)
			}
		}
		for _, key := range slices.Sorted(maps.Keys(entries)) {
			quoted, _ := json.Marshal(key)
			if err := check("{"+string(quoted)+":", entries[key], "}"); err != nil {
				return locateValue(f.MapValue(), entries[key], path+"."+key, err)
			}
		}
		at, cause = path, err
		break
	}
	return invalid(at, position.ReplaceAllString(cause.Error(), "")) // such as a duplicate
}

// locateValue is locate for one value of a field. It does not repeat a scalar, which may be a secret.
func locateValue(f protoreflect.FieldDescriptor, text []byte, at string, cause error) error {
	if inQuery(f) {
		return invalid(at, "must be "+expected(f))
	}
	return locate(f.Message(), text, at, cause)
}
