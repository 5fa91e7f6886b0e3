package gateway

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/protowalk"
)

// checker finds fields of a message that the gateway does not support. It reads encoded messages, because
// reflection costs more than the rest of a start. It is immutable.
type checker struct {
	// listed has the names of the supported fields of each supported message.
	listed map[protoreflect.FullName][]string
	// rules has the listed messages, and those in their supported fields.
	rules map[protoreflect.FullName]*messageRule
}

// messageRule is what the checker knows of a message type.
type messageRule struct {
	name   protoreflect.FullName
	listed bool
	// leaf is set for the messages of google.protobuf, and entry for those of maps. All their fields are supported.
	leaf, entry bool
	fields      []*fieldRule // by number; nil for an unknown one
}

// fieldRule is what the checker knows of a field.
type fieldRule struct {
	protoreflect.FieldDescriptor
	supported, repeated, text bool
	wire                      protowire.Type // of one value
	// bit stands for the field in a set. Few messages have more than 64 fields, which then share bits.
	bit     uint64
	enum    protoreflect.EnumValueDescriptors // nil unless the value must be a known one
	message *messageRule                      // nil for a scalar, and for an unsupported field
}

func newChecker(filters []filterType) *checker {
	c := &checker{listed: map[protoreflect.FullName][]string{}, rules: map[protoreflect.FullName]*messageRule{}}
	c.add(supportedFields + loggerFields)
	for _, t := range filters {
		c.add(t.fields)
	}
	for name := range c.listed {
		if t, err := protoregistry.GlobalTypes.FindMessageByName(name); err == nil {
			c.addRule(t.Descriptor())
		}
	}
	return c
}

func (c *checker) add(fields string) {
	for line := range strings.Lines(fields) {
		if name, fields, ok := strings.Cut(strings.TrimSpace(line), ":"); ok {
			c.listed[protoreflect.FullName(name)] = strings.Fields(fields)
		}
	}
}

func (c *checker) addRule(d protoreflect.MessageDescriptor) *messageRule {
	if m := c.rules[d.FullName()]; m != nil {
		return m
	}
	names, listed := c.listed[d.FullName()]
	m := &messageRule{name: d.FullName(), listed: listed, leaf: d.ParentFile().Package() == "google.protobuf", entry: d.IsMapEntry()}
	c.rules[m.name] = m
	for i := range d.Fields().Len() {
		fd := d.Fields().Get(i)
		f := &fieldRule{
			FieldDescriptor: fd, supported: m.leaf || m.entry || slices.Contains(names, string(fd.Name())),
			repeated: fd.Cardinality() == protoreflect.Repeated, text: fd.Kind() == protoreflect.StringKind, wire: wireType(fd.Kind()), bit: 1 << (i % 64),
		}
		if fd.Enum() != nil && !f.repeated && !m.leaf && !m.entry {
			f.enum = fd.Enum().Values()
		}
		if fd.Message() != nil && f.supported {
			f.message = c.addRule(fd.Message())
		}
		m.fields = append(m.fields, make([]*fieldRule, max(0, int(fd.Number())+1-len(m.fields)))...)
		m.fields[fd.Number()] = f
	}
	return m
}

func wireType(kind protoreflect.Kind) protowire.Type {
	switch kind {
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
		return protowire.BytesType
	case protoreflect.DoubleKind, protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind:
		return protowire.Fixed64Type
	case protoreflect.FloatKind, protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind:
		return protowire.Fixed32Type
	default:
		return protowire.VarintType
	}
}

// field returns the rule of an encoded field, or nil if a decoder takes the field for an unknown one.
func (m *messageRule) field(f protowalk.Field) *fieldRule {
	if int(f.Number) >= len(m.fields) {
		return nil
	}
	r := m.fields[f.Number]
	if r != nil && (f.Type == r.wire || (r.repeated && f.Type == protowire.BytesType)) {
		return r
	}
	return nil
}

// decode unpacks an Any into m and checks it.
func (c *checker) decode(a *anypb.Any, m proto.Message) error {
	if err := a.UnmarshalTo(m); err != nil {
		return err
	}
	if c.passes(m, a.GetValue()) {
		return nil
	}
	return c.explain(m)
}

// check returns an error that names every field that is not supported.
func (c *checker) check(m proto.Message) error {
	if body, err := proto.Marshal(m); err == nil && c.passes(m, body) {
		return nil
	}
	return c.explain(m)
}

// passes reports whether body, an encoding of m, surely has no fault.
func (c *checker) passes(m proto.Message, body []byte) bool {
	s := fieldScan{checker: c}
	s.message(c.rules[proto.MessageName(m)], body, "")
	return !s.doubtful
}

// explain returns the faults of a message, or nil.
func (c *checker) explain(m proto.Message) error {
	s := fieldScan{checker: c, exact: true}
	s.decoded(m, "")
	return errors.Join(s.faults[:min(len(s.faults), maxFaults)]...)
}

const (
	// maxFaults limits the faults that are reported for one resource.
	maxFaults = 10
	// maxPlainDepth is far below the nesting at which decoders give up.
	maxPlainDepth = 100
)

// fieldScan is one pass over a resource. The first pass reads the bytes as they came, and allocates nothing. If it ends in doubt,
// an exact pass decides. That one decodes each Any and encodes it again, so that it sees what the gateway's code would see.
type fieldScan struct {
	*checker
	exact bool
	// doubtful is set by a fault, and by an encoding that a decoder might refuse or merge.
	doubtful bool
	depth    int
	faults   []error // only of an exact pass
}

func (s *fieldScan) fault(path, format string, args ...any) {
	s.doubtful = true
	if !s.exact || len(s.faults) >= maxFaults {
		return
	}
	text := fmt.Sprintf(format, args...)
	if path != "" {
		text = path + ": " + text
	}
	s.faults = append(s.faults, errors.New(text))
}

// decoded scans a decoded message.
func (s *fieldScan) decoded(m proto.Message, path string) {
	body, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	switch rule := s.rules[proto.MessageName(m)]; {
	case err != nil:
		s.fault(path, "%v", err)
	case rule == nil:
		s.fault(path, "%s is not supported", proto.MessageName(m))
	default:
		s.message(rule, body, path)
	}
}

// message scans an encoded message. Only an exact pass has paths.
func (s *fieldScan) message(m *messageRule, body []byte, path string) {
	if m == nil || (!s.exact && s.depth > maxPlainDepth) {
		s.doubtful = true
		return
	}
	if !m.listed && !m.leaf && !m.entry {
		s.fault(path, "%s is not supported", m.name)
		return
	}
	var (
		first, second []byte // the values of the fields 1 and 2
		seen          uint64
		last          *fieldRule
		index         int // among the values of last, which an encoder writes together
		unknown       bool
		earlier       = len(s.faults)
	)
	s.depth++
	for len(body) > 0 {
		f, rest, err := protowalk.CutField(body)
		body = rest
		r := m.field(f)
		if err != nil || r == nil {
			unknown = true
			continue
		}
		index++
		if r != last {
			last, index = r, 0
		}
		merged, packed := !r.repeated && seen&r.bit != 0, f.Type != r.wire
		s.doubtful = s.doubtful || merged || packed || (r.text && !utf8.Valid(f.Value))
		seen |= r.bit
		switch f.Number {
		case 1:
			first = f.Value
		case 2:
			second = f.Value
		}
		if !m.entry {
			s.value(r, f.Value, path, index)
		}
	}
	switch {
	case m.entry && m.fields[2].message != nil: // a missing value is an empty one
		if s.exact {
			path = fmt.Sprintf("%s[%q]", path, first)
		}
		s.message(m.fields[2].message, second, path)
	case m.name == "google.protobuf.Any" && len(first) > 0:
		s.packed(first, second, path)
	}
	s.depth--
	if unknown && !m.leaf { // a message's own fault precedes those of its fields
		later := slices.Clone(s.faults[earlier:])
		s.faults = s.faults[:earlier]
		s.fault(path, "%s has a field that this version does not know", m.name)
		s.faults = append(s.faults, later...)
	}
	s.doubtful = s.doubtful || unknown
}

// value scans one value of a field of the message at path.
func (s *fieldScan) value(r *fieldRule, value []byte, path string, index int) {
	if s.exact {
		path = strings.TrimPrefix(path+"."+string(r.Name()), ".")
	}
	switch {
	case !r.supported:
		if index == 0 {
			s.fault(path, "is not supported")
		}
	case r.enum != nil:
		if number, _ := protowire.ConsumeVarint(value); r.enum.ByNumber(protoreflect.EnumNumber(number)) == nil {
			s.fault(path, "has a value that this version does not know")
		}
	case r.message != nil:
		if s.exact && r.IsList() {
			path = fmt.Sprintf("%s[%d]", path, index)
		}
		s.message(r.message, value, path)
	}
}

// packed scans the content of an Any.
func (s *fieldScan) packed(url, value []byte, path string) {
	if !s.exact {
		m := s.rules[protoreflect.FullName(url[bytes.LastIndexByte(url, '/')+1:])]
		s.doubtful = s.doubtful || m == nil || !m.listed
		s.message(m, value, path)
		return
	}
	a := &anypb.Any{TypeUrl: string(url), Value: value}
	if _, listed := s.listed[a.MessageName()]; !listed {
		s.fault(path, "%s is not supported", a.MessageName())
		return
	}
	m, err := a.UnmarshalNew()
	if err != nil {
		s.fault(path, "%v", err)
		return
	}
	s.decoded(m, path)
}
