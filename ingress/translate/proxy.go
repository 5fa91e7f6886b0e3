package translate

import (
	"cmp"
	"slices"

	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/musterhq/muster/convert"
	"github.com/musterhq/muster/resource"
)

// A GatewayProxy has plugins for the routes of the IngressClasses and Gateways that name it, and for no others.
const proxyKind = "GatewayProxy"

// proxyRef returns the GatewayProxy that an IngressClass or Gateway names, and whether it has parameters at all.
// The key is empty for those of another kind.
func proxyRef(o *Object) (_ Key, given bool) {
	var group string
	var key Key
	if o.Kind == "IngressClass" {
		ref := body[classed](o).Spec.Parameters
		if ref == nil {
			return Key{}, false
		}
		group, key = ref.APIGroup, Key{ref.Kind, cmp.Or(ref.Namespace, o.Annotations[apisixGroup+"/parameters-namespace"], "default"), ref.Name}
	} else {
		infrastructure := body[gatewayv1.Gateway](o).Spec.Infrastructure
		if infrastructure == nil || infrastructure.ParametersRef == nil {
			return Key{}, false
		}
		ref := infrastructure.ParametersRef
		group, key = string(ref.Group), Key{string(ref.Kind), o.Namespace, ref.Name}
	}
	if group != apisixGroup || key.Kind != proxyKind {
		return Key{}, true
	}
	return key, true
}

// proxyOf returns the GatewayProxy of an IngressClass or Gateway, nil if it has none, or why its parameters cannot
// be applied. They may restrict access, so its routes are then not served.
func (t *translator) proxyOf(o *Object) (*Object, *fault) {
	switch key, given := proxyRef(o); {
	case !given:
		return nil, nil
	case key == Key{}:
		return nil, faultf("InvalidParameters", "the parameters of the %s %s must be a GatewayProxy of %s", o.Kind, o.Name, apisixGroup)
	case t.get(key) == nil:
		return nil, faultf("InvalidParameters", "%s, which the %s %s names, does not exist", key, o.Kind, o.Name)
	default:
		return t.get(key), nil
	}
}

// serveProxy reports what is wrong with a GatewayProxy that this controller uses, and adds its plugin metadata. That
// holds for the whole group, so it needs the consent of an IngressClass, or the controller's namespace.
func (t *translator) serveProxy(key Key) {
	o := t.cluster.get(key)
	if o == nil {
		return
	}
	names := func(user *Object) bool { ref, _ := proxyRef(user); return ref == key }
	ofClass := slices.ContainsFunc(t.all("IngressClass"), func(class *Object) bool { return names(class) && t.serves(class) })
	if !ofClass && !slices.ContainsFunc(t.all("Gateway"), func(g *Object) bool { return names(g) && t.isOurs(g) }) {
		return
	}
	t.origin = originOf(o)
	result, report := t.converter(o.Namespace, nil).Objects([]convert.File{fileOf(o)}), t.report(o)
	report.warn(textsOf(result.Problems)...)
	for _, r := range result.Resources {
		if ofClass || o.Namespace == t.options.Service.Namespace {
			t.put(key, r)
		} else {
			report.warn("the pluginMetadata of " + resource.KeyOf(r).ID + " is skipped: it would apply to all namespaces; move it to the GatewayProxy of an IngressClass")
		}
	}
}

// ourGateway returns the Gateway of this controller that a Consumer names, nil if there is none.
func (t *translator) ourGateway(consumer *Object) *Object {
	ref := body[classed](consumer).Spec.GatewayRef
	if ref == nil {
		return nil
	}
	g := t.get(Key{"Gateway", cmp.Or(ref.Namespace, consumer.Namespace), ref.Name})
	if g == nil || cmp.Or(ref.Kind, "Gateway") != "Gateway" || !t.isOurs(g) {
		return nil
	}
	return g
}

// sharedCredentials warns a consumer of the other IngressClasses and Gateways of this controller. Their routes are in the same group,
// so they accept its credentials. With APISIX's controller they do only if they name the same GatewayProxy.
func (t *translator) sharedCredentials(u *unit) (events []string) {
	if u.Kind != "Consumer" && u.Kind != "ApisixConsumer" {
		return nil
	}
	own, _ := proxyRef(u.class)
	for _, other := range slices.Concat(t.all("IngressClass"), t.all("Gateway")) {
		ours := (other.Kind == "Gateway" && t.isOurs(other)) || (other.Kind == "IngressClass" && t.serves(other))
		if !ours || other.Key() == u.class.Key() {
			continue
		}
		// One class and one Gateway without parameters are the usual installation.
		if proxy, _ := proxyRef(other); proxy != own || (proxy == (Key{}) && other.Kind == u.class.Kind) {
			return []string{"its credentials also open the routes of the " + other.Kind + " " + other.Name + "; restrict those with consumer-restriction, or use a separate controller and group"}
		}
	}
	return nil
}
