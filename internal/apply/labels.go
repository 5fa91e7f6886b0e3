package apply

import (
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// labelsIn returns the labels of an object.
func labelsIn(r *musterv1.Resource) map[string]string {
	object, field := labelsField(r)
	if field == nil {
		return nil
	}
	return object.Interface().(interface{ GetLabels() map[string]string }).GetLabels()
}

// setLabel returns false if the object's kind has no labels.
func setLabel(r *musterv1.Resource, name, value string) bool {
	object, field := labelsField(r)
	if field != nil {
		object.Mutable(field).Map().Set(protoreflect.ValueOfString(name).MapKey(), protoreflect.ValueOfString(value))
	}
	return field != nil
}

// labelsField returns the object in a resource and its field for labels, nil if it has none.
func labelsField(r *musterv1.Resource) (object protoreflect.Message, field protoreflect.FieldDescriptor) {
	r.ProtoReflect().Range(func(_ protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		object = v.Message()
		field = object.Descriptor().Fields().ByName("labels")
		return false
	})
	return object, field
}
