package compile

import (
	"maps"
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/protowalk"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// A data plane rejects a whole virtual host for one bad route. Translation can make a valid expression
// invalid, so the compiler checks its own output, and not only the user's input.

// regexField is the number of RegexMatcher.regex.
const regexField protowire.Number = 2

// acceptance checks the compiler's output as data planes do. It remembers the result for each regular
// expression, because most of them occur in many routes.
type acceptance struct {
	plugins *plugin.Plugins
	regexes map[string]error
	// shared are the types of shared configurations by name, nil for the name of a part that is none.
	shared map[string]protoreflect.MessageDescriptor
}

func newAcceptance(plugins *plugin.Plugins) acceptance {
	return acceptance{plugins, map[string]error{}, map[string]protoreflect.MessageDescriptor{}}
}

// rejection is the problem of an object whose compilation data planes would reject.
func rejection(key resource.Key, err error) resource.Problem {
	return resource.Problem{
		Object: key, Code: resource.CodeUnsupported, Message: "data planes would reject it: " + err.Error(),
		Hint: "simplify the regular expressions in its vars and plugins, or lower their repeat counts",
	}
}

// output returns why a data plane would reject the filter configurations or parts of an object's plugins.
func (a acceptance) output(o *plugin.Output) error {
	for _, name := range slices.Sorted(maps.Keys(o.PerFilter)) {
		if err := a.message(o.PerFilter[name].ProtoReflect().Descriptor(), marshal(o.PerFilter[name])); err != nil {
			return err
		}
	}
	return a.parts(o.Parts)
}

// parts returns why a data plane would reject a shared configuration with one of the parts.
func (a acceptance) parts(parts []plugin.Part) error {
	for _, p := range parts {
		if of := a.sharedType(p); of != nil {
			if err := a.message(of, p.Config); err != nil {
				return err
			}
		}
	}
	return nil
}

func (a acceptance) sharedType(part plugin.Part) protoreflect.MessageDescriptor {
	if part.Plugin == "" {
		return nil
	}
	of, known := a.shared[part.Name]
	if known {
		return of
	}
	all := a.plugins.All()
	for i := range all {
		if at := slices.IndexFunc(all[i].Shared, func(s plugin.Shared) bool { return s.Name == part.Name }); at >= 0 {
			if config := all[i].Shared[at].Config(true); config != nil {
				of = config.ProtoReflect().Descriptor()
			}
		}
	}
	a.shared[part.Name] = of
	return of
}

// routes returns why a data plane would reject the routes, whose encoding in a virtual host is body.
func (a acceptance) routes(routes []*routev3.Route, body []byte) error {
	for _, r := range routes {
		if err := r.Validate(); err != nil {
			return err
		}
	}
	return a.message((*routev3.VirtualHost)(nil).ProtoReflect().Descriptor(), body)
}

// message checks the regular expressions in an encoded message, including those inside an Any. It does not
// decode the message, which would cost more than compiling it.
func (a acceptance) message(of protoreflect.MessageDescriptor, body []byte) error {
	isRegex := of == (*matcherv3.RegexMatcher)(nil).ProtoReflect().Descriptor()
	isAny := of == (*anypb.Any)(nil).ProtoReflect().Descriptor()
	var packedType protoreflect.MessageType
	for len(body) > 0 {
		f, rest, err := protowalk.CutField(body)
		body = rest
		switch field := of.Fields().ByNumber(f.Number); {
		case err != nil || f.Type != protowire.BytesType || field == nil:
		case isRegex && f.Number == regexField:
			err = a.regex(f.Value)
		case isAny && f.Number == protowalk.AnyTypeURL:
			packedType, err = protoregistry.GlobalTypes.FindMessageByURL(string(f.Value))
		case isAny && f.Number == protowalk.AnyValue && packedType != nil:
			err = a.message(packedType.Descriptor(), f.Value)
		case field.Message() != nil:
			err = a.message(field.Message(), f.Value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (a acceptance) regex(text []byte) error {
	err, known := a.regexes[string(text)]
	if !known {
		err = checkRegex(string(text))
		a.regexes[string(text)] = err
	}
	return err
}
