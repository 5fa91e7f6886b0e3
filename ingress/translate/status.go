package translate

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
)

// Status has the fields of the status of all kinds.
type Status struct {
	Conditions           []metav1.Condition               `json:"conditions,omitempty"`
	SupportedFeatures    []gatewayv1.SupportedFeature     `json:"supportedFeatures,omitempty"`
	Addresses            []gatewayv1.GatewayStatusAddress `json:"addresses,omitempty"`
	Listeners            []gatewayv1.ListenerStatus       `json:"listeners,omitempty"`
	AttachedListenerSets *int32                           `json:"attachedListenerSets,omitempty"`
	Parents              []ParentStatus                   `json:"parents,omitzero"`
	Ancestors            []ParentStatus                   `json:"ancestors,omitzero"`
	LoadBalancer         struct {
		Ingress []Address `json:"ingress,omitempty"`
	} `json:"loadBalancer,omitzero"`
}

// ParentStatus is the status of a route at a parent, or of a policy at an ancestor.
type ParentStatus struct {
	ParentRef      *gatewayv1.ParentReference `json:"parentRef,omitempty"`
	AncestorRef    *gatewayv1.ParentReference `json:"ancestorRef,omitempty"`
	ControllerName string                     `json:"controllerName"`
	Conditions     []metav1.Condition         `json:"conditions"`
}

// Address is where clients reach a Service.
type Address struct {
	IP       string `json:"ip,omitempty"`
	Hostname string `json:"hostname,omitempty"`
}

// Report says what became of an object.
type Report struct {
	// Object is the version that was translated.
	Object *Object
	// Warnings name what is not served as it is written, for kinds whose status cannot.
	Warnings []string

	// status is as it will be once the data planes serve the object.
	status     Status
	controller string
	// rivals are the parents whose entries in the status are those of other installations.
	rivals map[Key]bool
	// keepsStatus says that all of the status is another controller's.
	keepsStatus bool
}

func (t *translator) report(o *Object) *Report {
	if t.reports[o.Key()] == nil {
		t.reports[o.Key()] = &Report{Object: o, controller: t.options.Controller, rivals: t.rivals}
	}
	return t.reports[o.Key()]
}

// saysSame reports whether two reports say the same of one version of a route or a ListenerSet. For other kinds, of
// which there are few, it is false.
func (r *Report) saysSame(other *Report) bool {
	if r.Object != other.Object || (r.Object.Kind != "ListenerSet" && !strings.HasSuffix(r.Object.Kind, "Route")) {
		return false
	}
	sameParent := func(a, b ParentStatus) bool {
		return a.ParentRef == b.ParentRef && slices.Equal(a.Conditions, b.Conditions)
	}
	sameKind := func(a, b gatewayv1.RouteGroupKind) bool { return a.Kind == b.Kind } // all have one group
	sameListener := func(a, b gatewayv1.ListenerStatus) bool {
		return a.Name == b.Name && a.AttachedRoutes == b.AttachedRoutes && slices.Equal(a.Conditions, b.Conditions) &&
			slices.EqualFunc(a.SupportedKinds, b.SupportedKinds, sameKind)
	}
	a, b := r.status, other.status
	return slices.Equal(r.Warnings, other.Warnings) && maps.Equal(r.rivals, other.rivals) && slices.Equal(a.Conditions, b.Conditions) &&
		slices.EqualFunc(a.Parents, b.Parents, sameParent) && slices.EqualFunc(a.Listeners, b.Listeners, sameListener)
}

// warn adds a warning, unless the report has it.
func (r *Report) warn(warnings ...string) {
	for _, warning := range warnings {
		if !slices.Contains(r.Warnings, warning) {
			r.Warnings = append(r.Warnings, warning)
		}
	}
}

// fault is why a condition is false.
type fault struct{ reason, message string }

func faultf(reason, format string, args ...any) *fault {
	return &fault{reason, fmt.Sprintf(format, args...)}
}

// condition is true unless there is a fault.
func condition(kind string, f *fault) metav1.Condition {
	if f == nil {
		return metav1.Condition{Type: kind, Status: metav1.ConditionTrue, Reason: kind}
	}
	return metav1.Condition{Type: kind, Status: metav1.ConditionFalse, Reason: f.reason, Message: f.message}
}

// despite is a condition that is true and names a fault.
func despite(kind string, f *fault) metav1.Condition {
	c := condition(kind, f)
	c.Status = metav1.ConditionTrue
	return c
}

// Delivery says why the data planes do not serve an object. It is zero when they do.
type Delivery struct{ Reason, Message string }

// The reasons of a Delivery.
const (
	Pending = "Pending"
	Invalid = "Invalid"
)

// Status returns the status that replaces old. It keeps what other controllers wrote for their
// parents, their conditions, and the times of conditions that stay.
func (r *Report) Status(old Status, d Delivery, now time.Time) Status {
	if r.keepsStatus {
		return old
	}
	stamp := func(conditions, old []metav1.Condition) []metav1.Condition {
		conditions = slices.Clone(conditions)
		for i := range conditions {
			c := &conditions[i]
			if c.Type == "Programmed" && c.Status == metav1.ConditionTrue && d.Reason != "" {
				*c = condition(c.Type, &fault{d.Reason, d.Message})
			}
			c.ObservedGeneration, c.LastTransitionTime, c.Message = r.Object.Generation, metav1.NewTime(now), Shorten(c.Message)
			if was := meta.FindStatusCondition(old, c.Type); was != nil && was.Status == c.Status {
				c.LastTransitionTime = was.LastTransitionTime
			}
		}
		return withForeign(conditions, old)
	}
	s := r.status
	s.Conditions = stamp(s.Conditions, old.Conditions)
	s.Listeners = slices.Clone(s.Listeners)
	for i, l := range s.Listeners {
		var was []metav1.Condition
		if at := slices.IndexFunc(old.Listeners, func(o gatewayv1.ListenerStatus) bool { return o.Name == l.Name }); at >= 0 {
			was = old.Listeners[at].Conditions
		}
		s.Listeners[i].Conditions = stamp(l.Conditions, was)
	}
	s.Parents, s.Ancestors = r.merge(s.Parents, old.Parents, stamp), r.merge(s.Ancestors, old.Ancestors, stamp)
	if d.Reason != "" { // an Ingress gets its address when it is served, and keeps it: DNS follows it
		s.LoadBalancer = old.LoadBalancer
	}
	return s
}

// withForeign adds the old conditions whose type has a domain prefix, which marks them as another controller's.
// Each keeps its position, so that the two controllers do not reorder the list in turns.
func withForeign(own, old []metav1.Condition) []metav1.Condition {
	for i, c := range old {
		if strings.Contains(c.Type, "/") {
			own = slices.Insert(own, min(i, len(own)), c)
		}
	}
	return own
}

// merge replaces this controller's entries where they stand. Two controllers that each moved theirs
// to the end would never come to rest.
func (r *Report) merge(own, old []ParentStatus, stamp func(conditions, old []metav1.Condition) []metav1.Condition) []ParentStatus {
	out, own := old[:0:0], slices.Clone(own)
	for _, was := range old {
		at := slices.IndexFunc(own, func(p ParentStatus) bool {
			return reflect.DeepEqual(p.ParentRef, was.ParentRef) && reflect.DeepEqual(p.AncestorRef, was.AncestorRef)
		})
		if was.ControllerName != r.controller || r.rivals[r.parentOf(was)] {
			out = append(out, was)
		} else if at >= 0 {
			was.Conditions = stamp(own[at].Conditions, was.Conditions)
			out, own = append(out, was), slices.Delete(own, at, at+1)
		}
	}
	for _, p := range own {
		p.ControllerName, p.Conditions = r.controller, stamp(p.Conditions, nil)
		out = append(out, p)
	}
	return out
}

// parentOf returns the object that an entry of the status is for.
func (r *Report) parentOf(entry ParentStatus) Key {
	key := parentKey(r.Object, *cmp.Or(entry.ParentRef, entry.AncestorRef, &gatewayv1.ParentReference{}))
	if key.Kind == "IngressClass" {
		key.Namespace = ""
	}
	return key
}

// Shorten cuts a message to what an Event can hold.
func Shorten(message string) string {
	if len(message) <= 1000 {
		return message
	}
	return strings.ToValidUTF8(message[:1000], "") + " ..."
}

// features are what GatewayClasses say that they support. The conformance suite tests those.
func features() []gatewayv1.SupportedFeature {
	var out []gatewayv1.SupportedFeature
	for _, name := range slices.Sorted(strings.FieldsSeq(`
		BackendTLSPolicy BackendTLSPolicySANValidation ListenerSet ReferenceGrant
		GRPCRoute GRPCRouteNamedRouteRule GRPCRouteRequestHeaderModifier
		Gateway GatewayAddressEmpty GatewayBackendClientCertificate GatewayFrontendClientCertificateValidation
		GatewayHTTPListenerIsolation GatewayPort8080 TCPRoute TLSRoute TLSRouteModeMixed TLSRouteModeTerminate
		HTTPRoute HTTPRoute303RedirectStatusCode HTTPRoute307RedirectStatusCode HTTPRoute308RedirectStatusCode
		HTTPRouteBackendProtocolH2C HTTPRouteBackendProtocolWebSocket HTTPRouteBackendRequestHeaderModification
		HTTPRouteBackendTimeout HTTPRouteCORS HTTPRouteDestinationPortMatching HTTPRouteHostRewrite
		HTTPRouteMethodMatching HTTPRouteNamedRouteRule HTTPRouteParentRefPort HTTPRoutePathRedirect
		HTTPRoutePathRewrite HTTPRoutePortRedirect HTTPRouteQueryParamMatching HTTPRouteRequestMirror
		HTTPRouteRequestMultipleMirrors HTTPRouteRequestPercentageMirror HTTPRouteRequestTimeout
		HTTPRouteResponseHeaderModification HTTPRouteRetry HTTPRouteRetryCodes HTTPRouteSchemeRedirect`)) {
		out = append(out, gatewayv1.SupportedFeature{Name: gatewayv1.FeatureName(name)})
	}
	return out
}
