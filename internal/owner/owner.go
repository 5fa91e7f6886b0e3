package owner

import (
	"errors"
	"regexp"

	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Label is the key of the label whose value is an object's owner.
const Label = "muster/owner"

// validName has no dot, which separates the owner from the plugin in the id of a global rule.
var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_-]{0,62}$`)

// CheckName returns why a text cannot be the name of an owner, or nil.
func CheckName(name string) error {
	if !validName.MatchString(name) {
		return errors.New("an owner's name has 1 to 63 letters, digits, `-` and `_`, and begins with a letter or digit")
	}
	return nil
}

// Of returns the owner of an object, which may be nil. It is empty if the object has none.
func Of(r *musterv1.Resource) string { return Labels(r)[Label] }

// Selects reports whether a choice among groups on behalf of an owner, or with "" of nobody, includes a group. It
// includes a template only for its owner.
func Selects(name string, g *musterv1.Group) bool {
	return g.GetTemplate() == "" || g.GetTemplate() == name
}

// RuleID returns the derived id of the global rule for a plugin. name is the rule's owner, or empty.
func RuleID(name, plugin string) string {
	if name == "" {
		return plugin
	}
	return name + "." + plugin
}

// Labels returns the labels of an object, which may be nil. The map is the object's own.
func Labels(r *musterv1.Resource) map[string]string {
	if object := objectIn(r); object != nil {
		return object.Interface().(interface{ GetLabels() map[string]string }).GetLabels()
	}
	return nil
}

// SetLabel sets a label of an object. Every kind has labels.
func SetLabel(r *musterv1.Resource, name, value string) {
	object := objectIn(r)
	labels := object.Mutable(object.Descriptor().Fields().ByName("labels")).Map()
	labels.Set(protoreflect.ValueOfString(name).MapKey(), protoreflect.ValueOfString(value))
}

// objectIn returns nil for a resource without a kind.
func objectIn(r *musterv1.Resource) protoreflect.Message {
	m := r.ProtoReflect()
	if field := m.WhichOneof(m.Descriptor().Oneofs().Get(0)); field != nil {
		return m.Get(field).Message()
	}
	return nil
}
