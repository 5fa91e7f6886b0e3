package level

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// optOut is a field that comes with a feature and switches the feature off. Groups without the feature accept and ignore the
// field, so that a raise interrupts nothing. Labels that only servers read are treated alike.
type optOut struct {
	feature Feature
	// holder is the message of an object that has the field. It is invalid if the object has no such message.
	holder protoreflect.Message
	name   protoreflect.Name
}

// optOutsOf returns all opt-outs, whether or not the object sets them. r may be nil.
func optOutsOf(r *musterv1.Resource) [4]optOut {
	return [...]optOut{
		{RefusedPlainHTTP, r.GetSsl().GetClient().ProtoReflect(), "allow_plain_http"},
		{DefaultCharset, r.GetSettings().ProtoReflect(), "charset"},
		{Owners, r.GetSettings().ProtoReflect(), "labels"},
		{Owners, r.GetPluginMetadata().ProtoReflect(), "labels"},
	}
}

func (o optOut) field() protoreflect.FieldDescriptor {
	return o.holder.Descriptor().Fields().ByName(o.name)
}

func (o optOut) isSet() bool { return o.holder.IsValid() && o.holder.Has(o.field()) }

// OfOptOuts returns the level that servers need for the opt-outs and the owner of an object, whatever its group's level. It is
// [First] if the object has neither.
func OfOptOuts(r *musterv1.Resource) Level {
	l := First.With(Owners, owner.Of(r) != "")
	for _, o := range optOutsOf(r) {
		l = l.With(o.feature, o.isSet())
	}
	return l
}

// GroupLacks is [Level.Lacks] for the level of a group, which accepts owners and the opt-outs of higher levels.
func (l Level) GroupLacks(r *musterv1.Resource) string { return l.Lacks(l.withoutOptOuts(r)) }

// OfGroup is [Of] for the level of a group.
func OfGroup(r *musterv1.Resource, atLeast Level) Level {
	return Of(atLeast.withoutOptOuts(r), atLeast)
}

func (l Level) withoutOptOuts(r *musterv1.Resource) *musterv1.Resource {
	if OfOptOuts(r) <= l {
		return r
	}
	r = proto.CloneOf(r)
	delete(owner.Labels(r), owner.Label)
	for _, o := range optOutsOf(r) {
		if o.isSet() {
			o.holder.Clear(o.field())
		}
	}
	return r
}

// GroupProblem returns the problem, without a hint, of an object that a group of the level does not accept. group is how the
// message calls the group.
func (l Level) GroupProblem(r *musterv1.Resource, group string) (_ resource.Problem, lacks bool) {
	path := l.GroupLacks(r)
	if path == "" {
		return resource.Problem{}, false
	}
	message := fmt.Sprintf("needs level %s, and %s has level %s", OfGroup(r, l), group, l)
	if path == WidePriority {
		message = "a value beyond 32 bits " + message
	}
	_, field, _ := strings.Cut(path, ".") // the path begins with the kind
	return resource.Problem{Object: resource.KeyOf(r), Path: field, Code: resource.CodeUnsupported, Message: message}, true
}

// isOptOut reports whether groups of every level accept a field.
func isOptOut(fd protoreflect.FieldDescriptor) bool {
	for _, o := range optOutsOf(nil) {
		if o.field() == fd {
			return true
		}
	}
	return false
}
