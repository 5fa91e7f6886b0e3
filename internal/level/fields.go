package level

import "google.golang.org/protobuf/reflect/protoreflect"

// HasField reports whether a group of the level accepts a field of an object, and allows each of the values in it.
func (l Level) HasField(fd protoreflect.FieldDescriptor, values ...string) bool {
	if l >= Newest || isOptOut(fd) {
		return true
	}
	n := tables()[max(l, First)].child(string(fd.ContainingMessage().Name())).child(string(fd.Name()))
	for _, value := range values {
		if n != nil && !n.allows(value) {
			return false
		}
	}
	return n != nil
}
