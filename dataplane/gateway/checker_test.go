package gateway

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/testseed"
)

// modelFaults states the checker's rules on a decoded message.
func modelFaults(c *checker, m protoreflect.Message, path string) (faults []string) {
	add := func(path, text string) { faults = append(faults, strings.TrimPrefix(path+": "+text, ": ")) }
	d := m.Descriptor()
	if a, ok := m.Interface().(*anypb.Any); ok && a.GetTypeUrl() != "" {
		inner, err := a.UnmarshalNew()
		switch _, listed := c.listed[a.MessageName()]; {
		case !listed:
			add(path, string(a.MessageName())+" is not supported")
		case err != nil:
			add(path, err.Error())
		default:
			return modelFaults(c, inner.ProtoReflect(), path)
		}
	}
	if d.ParentFile().Package() == "google.protobuf" {
		return faults
	}
	fields, listed := c.listed[d.FullName()]
	if !listed {
		add(path, string(d.FullName())+" is not supported")
		return faults
	}
	if len(m.GetUnknown()) > 0 {
		add(path, string(d.FullName())+" has a field that this version does not know")
	}
	for fd, v := range m.Range {
		switch at := strings.TrimPrefix(path+"."+string(fd.Name()), "."); {
		case !slices.Contains(fields, string(fd.Name())):
			add(at, "is not supported")
		case fd.Enum() != nil && !fd.IsList() && fd.Enum().Values().ByNumber(v.Enum()) == nil:
			add(at, "has a value that this version does not know")
		case fd.Message() == nil || (fd.IsMap() && fd.MapValue().Message() == nil):
		case fd.IsMap():
			for k, v := range v.Map().Range {
				faults = append(faults, modelFaults(c, v.Message(), fmt.Sprintf("%s[%q]", at, k.String()))...)
			}
		case fd.IsList():
			for i := range v.List().Len() {
				faults = append(faults, modelFaults(c, v.List().Get(i).Message(), fmt.Sprintf("%s[%d]", at, i))...)
			}
		default:
			faults = append(faults, modelFaults(c, v.Message(), at)...)
		}
	}
	return faults
}

// unlinked is a supported message that this package does not import.
const unlinked = "envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec"

// messageSource makes encoded messages that are mostly supported and well-formed.
type messageSource struct {
	*rand.Rand
	checker *checker
	types   []protoreflect.MessageType
}

func (s messageSource) rarely() bool { return s.IntN(40) == 0 }

func (s messageSource) message(d protoreflect.MessageDescriptor, depth int) (body []byte) {
	if d.FullName() == "google.protobuf.Any" {
		inner := s.types[s.IntN(len(s.types))].Descriptor()
		url := "type.googleapis.com/" + string(inner.FullName())
		if s.rarely() {
			url = []string{"", "a/b", "x/google.protobuf.Duration", "/", "envoy.config.route.v3.HedgePolicy", "x/" + unlinked}[s.IntN(6)]
		}
		if !s.rarely() {
			body = protowire.AppendString(protowire.AppendTag(body, 1, protowire.BytesType), url)
		}
		return protowire.AppendBytes(protowire.AppendTag(body, 2, protowire.BytesType), s.message(inner, depth-1))
	}
	names, listed := s.checker.listed[d.FullName()]
	for range s.IntN(4) {
		if depth <= 0 || d.Fields().Len() == 0 {
			break
		}
		fd := d.Fields().Get(s.IntN(d.Fields().Len()))
		if listed && len(names) > 0 && !s.rarely() {
			fd = d.Fields().ByName(protoreflect.Name(names[s.IntN(len(names))]))
		}
		body = s.appendField(body, fd, depth)
	}
	if s.rarely() && s.IntN(4) == 0 {
		body = body[:len(body)/2]
	}
	return body
}

func (s messageSource) appendField(body []byte, fd protoreflect.FieldDescriptor, depth int) []byte {
	number, kind := fd.Number(), wireType(fd.Kind())
	if s.rarely() {
		number, kind = number+protowire.Number(s.IntN(2)*900), []protowire.Type{protowire.VarintType, protowire.BytesType}[s.IntN(2)]
	}
	body = protowire.AppendTag(body, number, kind)
	switch {
	case kind == protowire.Fixed32Type:
		return protowire.AppendFixed32(body, s.Uint32N(2))
	case kind == protowire.Fixed64Type:
		return protowire.AppendFixed64(body, s.Uint64N(2))
	case kind == protowire.VarintType && s.rarely():
		return protowire.AppendVarint(body, 77)
	case kind == protowire.VarintType:
		return protowire.AppendVarint(body, s.Uint64N(2))
	case fd.Message() != nil:
		return protowire.AppendBytes(body, s.message(fd.Message(), depth-1))
	case s.rarely():
		return protowire.AppendString(body, "\xff")
	}
	return protowire.AppendString(body, []string{"", "a", "b"}[s.IntN(3)])
}

// The inputs include encodings that no encoder writes: repeated and mistyped fields, explicit defaults, and broken contents of an Any.
func TestChecker_RefusesWhatTheDecodedMessageHas(t *testing.T) {
	c := newChecker(filterTypes())
	s := messageSource{Rand: rand.New(rand.NewPCG(testseed.Value(), 0)), checker: c}
	for _, name := range slices.Sorted(maps.Keys(c.listed)) {
		if mt, err := protoregistry.GlobalTypes.FindMessageByName(name); err == nil {
			s.types = append(s.types, mt)
		}
	}
	outcomes := map[bool]int{}
	for range 50_000 {
		mt := s.types[s.IntN(len(s.types))]
		a := &anypb.Any{TypeUrl: "type.googleapis.com/" + string(mt.Descriptor().FullName()), Value: s.message(mt.Descriptor(), 7)}
		m := mt.New().Interface()
		if a.UnmarshalTo(m) != nil {
			continue
		}
		want := modelFaults(c, m.ProtoReflect(), "")
		outcomes[len(want) == 0]++
		for _, err := range []error{c.check(m), c.decode(a, m)} {
			var got []string
			if err != nil {
				got = strings.Split(err.Error(), "\n")
			}
			if len(got) != min(len(want), maxFaults) || slices.ContainsFunc(got, func(text string) bool { return !slices.Contains(want, text) }) {
				t.Fatalf("%s %x:\ngot  %q\nwant %q", a.GetTypeUrl(), a.GetValue(), got, want)
			}
		}
	}
	if min(outcomes[true], outcomes[false]) < 2500 {
		t.Errorf("accepted and refused: %v, want many of each", outcomes)
	}
}

func TestChecker_AcceptsWithoutAllocating(t *testing.T) {
	c := newChecker(filterTypes())
	route := &routev3.Route{Match: &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: "/"}}}
	route.TypedPerFilterConfig = map[string]*anypb.Any{"a": pack(&routev3.FilterConfig{Config: pack(&routev3.FilterConfig{Disabled: true})})}
	m := &routev3.VirtualHost{Name: "v", Domains: []string{"*"}, Routes: []*routev3.Route{route, route}}
	body, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	if n := testing.AllocsPerRun(10, func() {
		if !c.passes(m, body) {
			t.Error("the first pass is in doubt")
		}
	}); n > 0 {
		t.Errorf("%v allocations", n)
	}
}
