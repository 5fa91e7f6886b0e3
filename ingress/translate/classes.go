package translate

import (
	"cmp"
	"slices"
	"strings"

	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
)

// A controller's name holds only the id of its group, and that of a class cannot change. So installations
// with one group id tell their classes apart by a label.
const installationLabel = "muster/installation"

// ControllerPrefix, followed by the id of a group, is the name of that group's controller.
const ControllerPrefix = "github.com/musterhq/muster/"

// installation is a controller with its data planes. It is zero for a class that names none.
type installation struct {
	// name is the value of the label.
	name string
	// release is that of the Helm chart, whose older versions set no label. It is empty for what the chart did not make.
	release string
}

func (o Options) group() string {
	return strings.TrimPrefix(o.Controller, ControllerPrefix)
}

// IsChartService reports whether a Service, which may be nil, is one that the Helm chart made for a group with this id.
func (o Options) IsChartService(service *Object) bool {
	return service != nil && releaseOf(service, "envoy-"+o.group()) != ""
}

// releaseOf returns the release of the chart that made an object for a component, "" if there is none.
func releaseOf(o *Object, component string) string {
	if o.Labels["app.kubernetes.io/name"] != "muster" || o.Labels["app.kubernetes.io/component"] != component {
		return ""
	}
	return o.Labels["app.kubernetes.io/instance"]
}

// installationOf returns the one that a class or a Service of data planes names.
func (t *translator) installationOf(o *Object) installation {
	component := "ingress-"
	if o.Kind == "Service" {
		component = "envoy-"
	}
	return installation{name: o.Labels[installationLabel], release: releaseOf(o, component+t.options.group())}
}

func (i installation) String() string { return cmp.Or(i.name, i.release, "without a name") }

// is reports whether two objects name the same installation, also while an upgrade has labelled only one of them.
func (i installation) is(other installation) bool {
	if i.name != "" && other.name != "" {
		return i.name == other.name
	}
	return i.release != "" && i.release == other.release
}

// isSelf reports whether an installation is this controller's.
func (t *translator) isSelf(i installation) bool {
	if i.name != "" && t.options.Installation != "" { // without the Service, whose changes would index all objects again
		return i.name == t.options.Installation
	}
	return i.is(t.self())
}

func (t *translator) self() installation {
	var self installation
	release, fromChart := strings.CutSuffix(t.options.Service.Name, "-envoy-"+t.options.group())
	if service := t.get(t.options.Service); service != nil { // Argo CD may replace the release's name in all labels
		self = t.installationOf(service)
	} else if fromChart {
		self.release = release
	}
	if self.name == "" && self.release != "" { // an older chart runs this controller
		self.name = t.options.Service.Namespace + "." + release + "." + t.options.group()
	}
	self.name = cmp.Or(t.options.Installation, self.name)
	return self
}

func controllerOf(class *Object) string {
	if class.Kind == "GatewayClass" {
		return string(body[gatewayv1.GatewayClass](class).Spec.ControllerName)
	}
	return body[classed](class).Spec.Controller
}

// classes returns the IngressClasses and GatewayClasses with this controller's name, by age.
func (t *translator) classes() []*Object {
	classes := slices.Concat(t.all("IngressClass"), t.all("GatewayClass"))
	slices.SortFunc(classes, byAge)
	return slices.DeleteFunc(classes, func(class *Object) bool { return controllerOf(class) != t.options.Controller })
}

// installations returns those that the classes name, the oldest first. The chart's classes count first,
// since a hand-made one may be older than the installation that it is given to.
func (t *translator) installations() (all []installation) {
	classes := t.classes()
	for _, fromChart := range []bool{true, false} {
		for _, class := range classes {
			i := t.installationOf(class)
			if i != (installation{}) && (i.release != "") == fromChart && !slices.ContainsFunc(all, i.is) {
				all = append(all, i)
			}
		}
	}
	return all
}

// serves reports whether an IngressClass or GatewayClass, which may be nil, is this installation's.
func (t *translator) serves(class *Object) bool {
	switch {
	case class == nil:
		return false
	case controllerOf(class) != t.options.Controller:
		return t.isPreviewed(class)
	case t.installationOf(class) != installation{}:
		return t.isSelf(t.installationOf(class))
	}
	return t.olderRival() == installation{}
}

// olderRival returns the installation that serves the classes without a label, or zero if this one does.
func (t *translator) olderRival() installation {
	if t.options.Predecessor != "" {
		return installation{name: "that with the Lease " + t.options.Predecessor}
	}
	known := t.installations()
	if len(known) == 0 || t.isSelf(known[0]) {
		return installation{}
	}
	// A controller without the chart may lack the permission to list Leases, so it also goes by the classes of releases.
	isOlder := func(class *Object) bool {
		return t.installationOf(class).release != "" && class.CreationTimestamp.Time.Before(t.options.Since)
	}
	if t.self().release != "" || slices.ContainsFunc(t.classes(), isOlder) {
		return known[0]
	}
	return installation{}
}

// isPreviewed reports whether a class is an IngressClass of another product that names this installation. Both then serve
// its objects, and their status stays the other's.
func (t *translator) isPreviewed(class *Object) bool {
	name, controller := class.Labels[installationLabel], controllerOf(class)
	return class.Kind == "IngressClass" && controller != t.options.Controller && !strings.HasPrefix(controller, ControllerPrefix) &&
		name != "" && t.isSelf(installation{name: name})
}

// isRivalClass reports whether a class, which may be nil, is that of another installation with this controller's name.
func (t *translator) isRivalClass(class *Object) bool {
	return class != nil && controllerOf(class) == t.options.Controller && !t.serves(class)
}

// classOf returns the IngressClass of this installation that an object selects, nil if there is none.
func (t *translator) classOf(o *Object) *Object {
	if o == nil {
		return nil
	}
	if o.Kind == "Consumer" {
		return t.ourGateway(o)
	}
	var class *Object
	if name := cmp.Or(body[classed](o).Spec.IngressClassName, o.Annotations["kubernetes.io/ingress.class"]); name != "" {
		class = t.get(Key{Kind: "IngressClass", Name: name})
	} else {
		class = t.defaultClass()
	}
	if !t.serves(class) {
		return nil
	}
	return class
}

// defaultClass returns the oldest default IngressClass of this installation or a rival, nil if there is none.
func (t *translator) defaultClass() *Object {
	for _, class := range t.all("IngressClass") {
		if class.Annotations["ingressclass.kubernetes.io/is-default-class"] == "true" && (t.serves(class) || t.isRivalClass(class)) {
			return class
		}
	}
	return nil
}

// gatewayClassOf returns the class of a Gateway, nil if it does not exist.
func (t *translator) gatewayClassOf(g *Object) *Object {
	return t.get(Key{Kind: "GatewayClass", Name: string(body[gatewayv1.Gateway](g).Spec.GatewayClassName)})
}

// isOurs reports whether a Gateway has a class of this installation.
func (t *translator) isOurs(g *Object) bool { return t.serves(t.gatewayClassOf(g)) }

// rivalParents returns the classes, Gateways and ListenerSets of other installations. Their entries in the status
// of routes and policies have this controller's name too.
func (t *translator) rivalParents() map[Key]bool {
	parents := map[Key]bool{}
	for _, class := range t.classes() {
		if !t.serves(class) {
			parents[class.Key()] = true
		}
	}
	for _, class := range t.all("IngressClass") { // also of other products, which rivals may serve too
		if class.Labels[installationLabel] != "" && !t.serves(class) {
			parents[class.Key()] = true
		}
	}
	if len(parents) == 0 {
		return nil
	}
	for _, g := range t.all("Gateway") {
		if t.isRivalClass(t.gatewayClassOf(g)) {
			parents[g.Key()] = true
		}
	}
	for _, set := range t.all("ListenerSet") {
		if parents[gatewayOf(set)] {
			parents[set.Key()] = true
		}
	}
	return parents
}

// reportClasses warns of the hand-made classes that do not say clearly which installation is to serve them.
func (t *translator) reportClasses() {
	known := t.installations()
	rivals := slices.DeleteFunc(slices.Clone(known), t.isSelf)
	for _, class := range t.classes() {
		if warning := t.classWarning(class, known, rivals); warning != "" {
			report := t.report(class)
			report.warn(warning)
			report.keepsStatus = !t.serves(class)
		}
	}
}

func (t *translator) classWarning(class *Object, known, rivals []installation) string {
	const remedy = ": set its label " + installationLabel + " to the installation that is to serve it"
	switch named := t.installationOf(class); {
	case named.name == "" && named.release != "" && !t.isSelf(named):
		return "the installation " + t.self().String() + " does not serve it, since it has the labels of the release " + named.release +
			"; upgrade that release, or if there is none, set the class's label " + installationLabel
	case named.release != "", len(rivals) == 0 && t.options.Predecessor == "":
		return ""
	case named.name != "":
		if t.isSelf(named) || slices.ContainsFunc(known, func(i installation) bool { return i.is(named) && i.release != "" }) {
			return ""
		}
		return "the installation " + t.self().String() + " does not serve it: its label " + installationLabel + " names " + named.name + ", which is not a release of the chart"
	}
	oldest := cmp.Or(t.olderRival(), t.self(), installation{name: "that with the Service " + t.options.Service.Namespace + "/" + t.options.Service.Name})
	return "several installations have its controller name, and only the oldest serves it, " + oldest.String() + remedy
}
