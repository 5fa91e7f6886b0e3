package resource

import (
	"math"

	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Texts have one field, `priority`, for these two.
const (
	priorityField     protoreflect.FullName = "muster.v1.Route.priority"
	widePriorityField protoreflect.FullName = "muster.v1.Route.wide_priority"
)

// RoutePriority returns the priority of a route, which may be nil. Use it instead of the field Priority, which
// is clamped to 32 bits.
func RoutePriority(r *musterv1.Route) int64 {
	if wide := r.GetWidePriority(); narrow(wide) == r.GetPriority() {
		return wide
	}
	return int64(r.GetPriority())
}

// SetRoutePriority sets both fields that hold the priority of a route.
func SetRoutePriority(r *musterv1.Route, priority int64) {
	r.Priority, r.WidePriority = new(narrow(priority)), 0
	if int64(r.GetPriority()) != priority {
		r.WidePriority = priority
	}
}

func narrow(priority int64) int32 { return int32(max(math.MinInt32, min(priority, math.MaxInt32))) }
