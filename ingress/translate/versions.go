package translate

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	strictjson "sigs.k8s.io/json"
)

// servedKind is the kind of the objects that [Kind.Served] returns.
const servedKind = "APIResource"

// Served returns the object that records in a Cluster in which version its API server serves the kind.
func (k Kind) Served(version string) *Object {
	return &Object{TypeMeta: metav1.TypeMeta{Kind: servedKind, APIVersion: k.Group + "/" + version}, ObjectMeta: metav1.ObjectMeta{Name: k.Name}}
}

// supportedVersion is false if the cluster has a kind of the Gateway API only in an older version.
func (t *translator) supportedVersion() metav1.Condition {
	var older []string
	for _, o := range t.all(servedKind) {
		if version, found := strings.CutPrefix(o.APIVersion, gatewayv1.GroupName+"/"); found && version != "v1" {
			older = append(older, o.Name+" "+version)
		}
	}
	if len(older) == 0 {
		return condition("SupportedVersion", nil)
	}
	return condition("SupportedVersion", faultf("UnsupportedVersion",
		"these kinds are honoured, but in versions older than v1: %s; install the CRDs of Gateway API v1.7", strings.Join(older, ", ")))
}

// upgradePolicy gives a BackendTLSPolicy of v1alpha2 the fields of later versions.
func upgradePolicy(spec object, namespace any) {
	if target, found := spec["targetRef"].(object); found {
		if target["namespace"] == namespace {
			delete(target, "namespace")
		}
		spec["targetRefs"] = []any{target}
		delete(spec, "targetRef")
	}
	if tls, found := spec["tls"].(object); found {
		spec["validation"] = object{"hostname": tls["hostname"], "caCertificateRefs": tls["caCertRefs"], "wellKnownCACertificates": tls["wellKnownCACerts"]}
		delete(spec, "tls")
	}
}

// upgradeGateway moves the experimental TLS fields of the CRDs up to v1.3 to spec.tls. Since v1.4 client
// certificates are required per port, because a connection to one listener also reaches the others on its
// port. So frontendValidation stays, as an unknown field, unless all listeners of the port agree.
func upgradeGateway(spec object) {
	if spec == nil || spec["tls"] != nil {
		return
	}
	listeners, _ := spec["listeners"].([]any)
	validation := func(l any) any { return field(l, "tls", "frontendValidation") }
	var perPort []any
	for _, l := range listeners {
		port, v := field(l, "port"), validation(l)
		shared := slices.DeleteFunc(slices.Clone(listeners), func(other any) bool { return !reflect.DeepEqual(field(other, "port"), port) })
		if v == nil || slices.ContainsFunc(shared, func(l any) bool { return field(l, "protocol") != "HTTPS" || !reflect.DeepEqual(validation(l), v) }) {
			continue
		}
		perPort = append(perPort, object{"port": port, "tls": object{"validation": v}})
		for _, l := range shared {
			delete(field(l, "tls").(object), "frontendValidation")
		}
	}
	spec["tls"] = object{"backend": spec["backendTLS"], "frontend": object{"perPort": perPort}}
	delete(spec, "backendTLS")
}

// field returns a nested field of decoded JSON, nil if there is none.
func field(v any, path ...string) any {
	for _, name := range path {
		fields, _ := v.(object)
		v = fields[name]
	}
	return v
}

// unknownFields describes the fields in the spec of a Gateway API object that v1.7 does not define, each
// starting with its path. The CRDs of another version may have them, and they may restrict access.
// Those of sessionPersistence do not count: they differ between versions, and it is skipped as a whole.
func unknownFields(kind string, spec object) (unknown []string) {
	known := map[string]func() any{
		"Gateway": of[gatewayv1.GatewaySpec], "ListenerSet": of[gatewayv1.ListenerSetSpec], "BackendTLSPolicy": of[gatewayv1.BackendTLSPolicySpec],
		"HTTPRoute": of[gatewayv1.HTTPRouteSpec], "GRPCRoute": of[gatewayv1.GRPCRouteSpec], "TLSRoute": of[gatewayv1.TLSRouteSpec], "TCPRoute": of[gatewayv1.TCPRouteSpec],
	}[kind]
	if known == nil {
		return nil
	}
	data, _ := json.Marshal(spec) // it was decoded from JSON
	problems, err := strictjson.UnmarshalStrict(data, known(), strictjson.DisallowUnknownFields)
	if err != nil {
		return []string{"spec does not have the types of Gateway API v1.7: " + err.Error()}
	}
	for _, problem := range problems {
		if at, isField := errors.AsType[strictjson.FieldError](problem); isField && !strings.Contains(at.FieldPath(), "].sessionPersistence.") {
			unknown = append(unknown, "spec."+at.FieldPath()+" is not a field of Gateway API v1.7, and may restrict access")
		}
	}
	return unknown
}

// unknownAt describes an unknown field that applies to an element of a list in the spec: one in that
// element, or outside the list. For the index -1 only the latter count, and without a list all fields.
func (o *Object) unknownAt(list string, index int) string {
	for _, text := range o.unknown {
		if !strings.HasPrefix(text, "spec."+list+"[") || strings.HasPrefix(text, fmt.Sprintf("spec.%s[%d].", list, index)) || len(o.unknown) >= maxUnknown {
			return text
		}
	}
	return ""
}

// maxUnknown is the number of unknown fields after which sigs.k8s.io/json reports no more. Any element may
// have one of the rest.
const maxUnknown = 100
