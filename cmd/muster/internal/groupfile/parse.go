package groupfile

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/musterhq/muster/internal/manual"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// The fields of a group that a file may set: those that only a creation sets, and those that an update mask can name.
var (
	fixedFields   = []string{"id", "type", "control_plane_key_prefix", "template"}
	mutableFields = []string{"name", "description", "labels", "image_tag", "history_limit", "min_data_planes", "rollout", "managed_by"}
	groupFields   = slices.Concat(fixedFields, mutableFields, []string{"quota"})
	quotaFields   = []string{"objects", "bytes", "changes_per_minute", "compiled_bytes", "deny_xds_resources", "deny_code"}
)

// Entry is one group of a file.
type Entry struct {
	Group *musterv1.Group
	file  string
	// given has the fields that the file sets.
	given map[string]resource.Member
}

// Problem returns a problem at the place of a field, or else of the entry's id.
func (e Entry) Problem(field, message string) resource.Problem {
	at := cmp.Or(e.given[field], e.given["id"])
	return resource.Problem{File: e.file, Line: at.Line, Column: at.Column, Path: field, Code: resource.CodeInvalid, Message: message}
}

// Parse reads a file in YAML or JSON. It checks the names and types of fields, and leaves their values to the caller.
func Parse(name string, data []byte) (entries []Entry, _ resource.Problems) {
	documents, problems := resource.Decoder{}.Documents(name, data)
	p := &parser{file: name, problems: problems}
	for _, document := range documents {
		if document.Data == nil {
			continue
		}
		for _, m := range p.members(resource.Member{Line: document.Line, Column: document.Column, Value: document}, []string{"groups"}) {
			items, isList := m.Value.Data.([]*resource.Value)
			if !isList {
				p.report(m, "must be a list", "begin each group with `- id: ID`")
			}
			for i, item := range items {
				entries = append(entries, p.entry(resource.Member{Name: fmt.Sprintf("groups[%d]", i), Line: item.Line, Column: item.Column, Value: item}))
			}
		}
	}
	if len(entries)+len(p.problems) == 0 {
		p.report(resource.Member{Name: "groups", Line: 1, Column: 1}, "the file has no group", "see `muster group apply --help`")
	}
	return entries, p.problems
}

type parser struct {
	file     string
	problems resource.Problems
}

func (p *parser) report(at resource.Member, message, hint string) {
	p.problems = append(p.problems, resource.Problem{File: p.file, Line: at.Line, Column: at.Column, Path: at.Name, Code: resource.CodeInvalid, Message: message, Hint: hint})
}

// members returns the members of an object that are known and not repeated. With nil, all names are known.
func (p *parser) members(object resource.Member, known []string) (valid []resource.Member) {
	all, isObject := object.Value.Data.([]resource.Member)
	if !isObject {
		p.report(object, "must be an object", "write `{KEY: VALUE}`, or `{}` for an empty one")
	}
	seen := map[string]bool{}
	for _, m := range all {
		switch near := resource.Nearest(m.Name, known); {
		case seen[m.Name]:
			p.report(m, "is given twice", "")
		case known == nil || slices.Contains(known, m.Name):
			seen[m.Name], valid = true, append(valid, m)
		case m.Name == "notifications":
			p.report(m, "is a secret, which this file cannot set", "use `muster group update --notify-url-file`")
		case m.Name == "level":
			p.report(m, "was removed", "delete it; see "+manual.URL("CHANGELOG.md"))
		case near != "":
			p.report(m, "unknown field", fmt.Sprintf("did you mean %q?", near))
		default:
			p.report(m, "unknown field", "one of "+strings.Join(known, ", "))
		}
	}
	return valid
}

func (p *parser) entry(item resource.Member) Entry {
	e, before := Entry{Group: &musterv1.Group{}, file: p.file, given: map[string]resource.Member{}}, len(p.problems)
	for _, m := range p.members(item, groupFields) {
		e.given[m.Name] = m
		p.set(e.Group.ProtoReflect(), m)
	}
	if e.Group.GetId() == "" && len(p.problems) == before {
		p.report(item, "has no id", "")
	}
	if e.Group.GetRollout() == "none" {
		e.Group.Rollout = ""
	}
	return e
}

func (p *parser) set(message protoreflect.Message, m resource.Member) {
	switch field := fieldOf(message, m.Name); {
	case field.IsMap():
		for _, label := range p.members(m, nil) {
			message.Mutable(field).Map().Set(protoreflect.ValueOfString(label.Name).MapKey(), p.scalar(field.MapValue(), label))
		}
	case field.Message() != nil:
		for _, limit := range p.members(m, quotaFields) {
			p.set(message.Mutable(field).Message(), limit)
		}
	default:
		message.Set(field, p.scalar(field, m))
	}
}

// scalar returns the value of a field, or its default after a problem.
func (p *parser) scalar(field protoreflect.FieldDescriptor, m resource.Member) protoreflect.Value {
	var text string
	switch m.Value.Data.(type) {
	case string, json.Number, bool: // `wave: 2` is a label too
		text = fmt.Sprint(m.Value.Data)
	default:
		p.report(m, "must have one value", "leave a field out to keep its value")
		return field.Default()
	}
	var value any = text
	var err error
	want := "a whole number"
	switch {
	case field.Kind() == protoreflect.BoolKind:
		want = "true or false"
		value, err = strconv.ParseBool(text)
	case strings.HasSuffix(string(field.Name()), "bytes"):
		want = "a size such as 10MiB"
		value, err = humanize.ParseBytes(text)
		if strings.Contains(text, ",") { // 1,5MiB would be read as 15MiB
			err = strconv.ErrSyntax
		}
	case field.Kind() == protoreflect.Uint64Kind:
		value, err = strconv.ParseUint(text, 10, 64)
	case field.Kind() == protoreflect.Uint32Kind:
		var n uint64
		n, err = strconv.ParseUint(text, 10, 32)
		value = uint32(n)
	}
	if err != nil {
		p.report(m, fmt.Sprintf("%q is not %s", text, want), "")
		return field.Default()
	}
	return protoreflect.ValueOf(value)
}

func fieldOf(m protoreflect.Message, name string) protoreflect.FieldDescriptor {
	return m.Descriptor().Fields().ByName(protoreflect.Name(name))
}
