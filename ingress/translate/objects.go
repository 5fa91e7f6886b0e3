package translate

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
)

const apisixGroup = "apisix.apache.org"

// Kind is a kind of object that the translation reads.
type Kind struct {
	Name, Group, Resource string
	// Versions are those that Decode reads, the best first.
	Versions []string
	// body returns what an object is decoded into; nil if its metadata or its JSON will do.
	body func() any
	// converted says that package convert reads the JSON.
	converted bool
}

func of[T any]() any { return new(T) }

// reference names an object.
type reference struct{ APIGroup, Kind, Namespace, Name string }

// classed is an IngressClass, an object that names one, or a Consumer, which names a Gateway.
type classed struct {
	Spec struct {
		Controller, IngressClassName string
		Parameters, GatewayRef       *reference
	}
}

// Kinds returns all that the translation reads.
func Kinds() []Kind {
	const gateway = gatewayv1.GroupName
	v1, v2, beta := []string{"v1"}, []string{"v2", "v2beta3"}, []string{"v1", "v1beta1", "v1alpha2"}
	alpha, v1alpha1 := []string{"v1", "v1alpha3", "v1alpha2"}, []string{"v1alpha1"}
	return append([]Kind{
		{"Namespace", "", "namespaces", v1, nil, false},
		{"Service", "", "services", v1, of[corev1.Service], true},
		{"Secret", "", "secrets", v1, of[corev1.Secret], true},
		{"ConfigMap", "", "configmaps", v1, of[corev1.ConfigMap], true},
		{"EndpointSlice", "discovery.k8s.io", "endpointslices", v1, of[discoveryv1.EndpointSlice], false},
		{"IngressClass", "networking.k8s.io", "ingressclasses", v1, of[classed], false},
		{"Ingress", "networking.k8s.io", "ingresses", v1, of[classed], true},
		{"GatewayClass", gateway, "gatewayclasses", beta, of[gatewayv1.GatewayClass], false},
		{"Gateway", gateway, "gateways", beta, of[gatewayv1.Gateway], false},
		{"ListenerSet", gateway, "listenersets", v1, of[gatewayv1.ListenerSet], false},
		{"HTTPRoute", gateway, "httproutes", beta, of[route], false},
		{"GRPCRoute", gateway, "grpcroutes", []string{"v1", "v1alpha2"}, of[route], false},
		{"TLSRoute", gateway, "tlsroutes", alpha, of[route], false},
		{"TCPRoute", gateway, "tcproutes", []string{"v1", "v1alpha2"}, of[route], false},
		{"ReferenceGrant", gateway, "referencegrants", beta, of[gatewayv1.ReferenceGrant], false},
		{"BackendTLSPolicy", gateway, "backendtlspolicies", alpha, of[gatewayv1.BackendTLSPolicy], false},
		{"ApisixRoute", apisixGroup, "apisixroutes", v2, of[classed], true},
		{"ApisixTls", apisixGroup, "apisixtlses", v2, of[classed], true},
		{"ApisixConsumer", apisixGroup, "apisixconsumers", v2, of[classed], true},
		{"ApisixPluginConfig", apisixGroup, "apisixpluginconfigs", v2, of[classed], true},
		{"ApisixGlobalRule", apisixGroup, "apisixglobalrules", v2, of[classed], true},
		{"ApisixUpstream", apisixGroup, "apisixupstreams", v2, nil, true},
		{"PluginConfig", apisixGroup, "pluginconfigs", v1alpha1, nil, true},
		{"Consumer", apisixGroup, "consumers", v1alpha1, of[classed], true},
		{proxyKind, apisixGroup, "gatewayproxies", v1alpha1, nil, true},
		{backendPolicy, apisixGroup, "backendtrafficpolicies", v1alpha1, of[apisixPolicy], true},
		{routePolicy, apisixGroup, "httproutepolicies", v1alpha1, of[apisixPolicy], true},
		{kongClusterPlugin, "configuration.konghq.com", "kongclusterplugins", v1, nil, true},
	}, foreignKinds()...)
}

// Key names an object of Kubernetes.
type Key struct{ Kind, Namespace, Name string }

func (k Key) String() string { return k.Kind + "/" + k.Namespace + "/" + k.Name }

// Object is an object of Kubernetes. It is immutable.
type Object struct {
	metav1.TypeMeta
	metav1.ObjectMeta `json:"metadata"`
	Status            Status

	body any
	json []byte
	// unknown describes the fields of its spec that body lacks, for the kinds of the Gateway API.
	unknown []string
	// omitted names an entry of a ConfigMap that was not kept, if there is one.
	omitted string
}

// Key returns what names the object.
func (o *Object) Key() Key { return Key{o.Kind, o.Namespace, o.Name} }

// Decode reads an object of the kind. It removes from fields what is large and of no use.
func (k Kind) Decode(fields map[string]any) (*Object, error) {
	meta, _ := fields["metadata"].(map[string]any)
	annotations, _ := meta["annotations"].(map[string]any)
	delete(meta, "managedFields")
	delete(annotations, corev1.LastAppliedConfigAnnotation)
	spec, _ := fields["spec"].(object)
	var omitted string
	switch k.Name {
	case "ConfigMap":
		omitted = trimConfigMap(fields)
	case "BackendTLSPolicy":
		upgradePolicy(spec, meta["namespace"])
	case "Gateway":
		upgradeGateway(spec)
	}
	if isForeign(k.Name) { // each has a status of its own shape
		delete(fields, "status")
	}
	o := &Object{unknown: unknownFields(k.Name, spec), omitted: omitted}
	data, err := json.Marshal(fields)
	if err == nil {
		err = json.Unmarshal(data, o)
	}
	if err == nil && k.body != nil {
		o.body = k.body()
		err = json.Unmarshal(data, o.body)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", o.Key(), err)
	}
	if k.converted {
		o.json = data
	}
	return o, nil
}

// SameIntent reports whether two versions of an object differ in their status at most. Kinds
// without a generation always differ.
func (o *Object) SameIntent(other *Object) bool {
	return o.Generation > 0 && o.Kind != "Service" && o.UID == other.UID && o.Generation == other.Generation &&
		maps.Equal(o.Labels, other.Labels) && maps.Equal(o.Annotations, other.Annotations)
}

// ServiceOf returns the Service of an EndpointSlice.
func ServiceOf(slice *Object) Key {
	return Key{"Service", slice.Namespace, slice.Labels[discoveryv1.LabelServiceName]}
}

// Cluster holds objects by kind, and EndpointSlices by their Service.
type Cluster map[Key]map[Key]*Object

func shelf(o *Object) Key {
	if o.Kind == "EndpointSlice" {
		return ServiceOf(o)
	}
	return Key{Kind: o.Kind}
}

// Add adds or replaces an object.
func (c Cluster) Add(o *Object) {
	if c[shelf(o)] == nil {
		c[shelf(o)] = map[Key]*Object{}
	}
	c[shelf(o)][o.Key()] = o
}

// Remove removes an object.
func (c Cluster) Remove(o *Object) {
	if delete(c[shelf(o)], o.Key()); len(c[shelf(o)]) == 0 {
		delete(c, shelf(o))
	}
}

func (c Cluster) get(k Key) *Object { return c[Key{Kind: k.Kind}][k] }

// byAge puts the object first that wins a conflict: the older, else the first by name.
func byAge(a, b *Object) int { return originOf(a).compare(originOf(b)) }

// all returns the objects of a kind by age.
func (t *translator) all(kind string) []*Object {
	t.reads[Key{Kind: kind}] = true
	return slices.SortedFunc(maps.Values(t.cluster[Key{Kind: kind}]), byAge)
}

// get returns an object, nil if there is none.
func (t *translator) get(k Key) *Object {
	t.reads[k] = true
	o := t.cluster.get(k)
	if t.memo != nil {
		t.memo.reads[k] = o
	}
	return o
}

// body returns an object in the type of its kind, nil for nil.
func body[T any](o *Object) *T {
	if o == nil {
		return nil
	}
	return o.body.(*T)
}

// text returns an optional field.
func text[T ~string](field *T, otherwise string) string {
	if field == nil {
		return otherwise
	}
	return string(*field)
}
