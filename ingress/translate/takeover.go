package translate

import (
	"cmp"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/musterhq/muster/convert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// A class that another controller served may have had guards for all its Ingresses. This file finds them, so that package convert
// closes the routes that they guarded. Uninstalling that controller deletes them, which must open nothing. So the group gets a record
// of each object with such guards, and the caller puts the records into the Cluster.

const kongClusterPlugin = "KongClusterPlugin"

// recordKind is the kind of the objects in [Plan.Records].
const recordKind = "InheritedGuards"

// recordPrefix begins the id of a record. In the group it is a plugin_config without plugins.
const recordPrefix = "inherited-guards-"

// forgetNote is the annotation of an IngressClass that ends the guards of deleted objects.
const forgetNote = "muster/forget-deleted-guards"

// IsRecord reports whether an object of the group is a record.
func IsRecord(key resource.Key) bool {
	return key.Kind == musterv1.Kind_KIND_PLUGIN_CONFIG && strings.HasPrefix(key.ID, recordPrefix)
}

// Record returns the object for a Cluster that stands for a record of the group.
func Record(stored *musterv1.PluginConfig) *Object {
	return &Object{TypeMeta: metav1.TypeMeta{Kind: recordKind}, ObjectMeta: metav1.ObjectMeta{Name: stored.GetId(), Labels: stored.GetLabels()}}
}

// requirement is what one object of another controller required of the Ingresses of a class.
type requirement struct {
	source Key
	guards []string
}

// requirements returns those of an IngressClass. An object that exists says what it requires, and a record speaks for a deleted one.
func (t *translator) requirements(class string) (all []requirement) {
	var sources []Key
	var forgets bool
	if o := t.get(Key{Kind: "IngressClass", Name: class}); t.serves(o) {
		sources, forgets = nginxConfigMaps(o), o.Annotations[forgetNote] == "true"
		for _, plugin := range t.all(kongClusterPlugin) {
			sources = append(sources, plugin.Key())
		}
	}
	recorded := map[Key][]string{}
	for _, record := range t.all(recordKind) {
		if is := record.Labels; is["class"] == class {
			source := Key{is["kind"], is["namespace"], is["name"]}
			sources, recorded[source] = append(sources, source), strings.Fields(is["guards"])
		}
	}
	slices.SortFunc(sources, func(a, b Key) int { return cmp.Compare(a.String(), b.String()) })
	for _, source := range slices.Compact(sources) {
		var guards []string
		switch o := t.get(source); {
		case o == nil && !forgets:
			guards = recorded[source]
		case o != nil && (o.Kind != kongClusterPlugin || isGlobalFor(o, class)):
			guards = convert.ClassGuards(fileOf(o))
		}
		if len(guards) > 0 {
			all = append(all, requirement{source, guards})
		}
	}
	return all
}

func isGlobalFor(plugin *Object, class string) bool {
	return plugin.Labels["global"] == "true" && cmp.Or(plugin.Annotations["kubernetes.io/ingress.class"], "kong") == class
}

// inherited returns the guards that other controllers required of an IngressClass.
func (t *translator) inherited(class *Object) (guards []convert.ClassGuard) {
	for _, required := range t.requirements(class.Name) {
		reason := "the access controls of another controller are not converted"
		if t.get(required.source) == nil {
			reason = "the object is deleted; once the Ingresses have other access controls, annotate the IngressClass " + class.Name + " with " + forgetNote + "=true"
		}
		for _, name := range required.guards {
			guards = append(guards, convert.ClassGuard{Name: name, File: required.source.String(), Reason: reason})
		}
	}
	return guards
}

// recordRequirements adds the records, also those of classes that are gone: Kubernetes replaces a class to give it to another controller.
func (t *translator) recordRequirements() {
	var classes []string
	for _, class := range t.all("IngressClass") {
		classes = append(classes, class.Name)
	}
	for _, record := range t.all(recordKind) {
		classes = append(classes, record.Labels["class"])
	}
	slices.Sort(classes)
	t.Records = nil
	for _, class := range slices.Compact(classes) {
		for _, required := range t.requirements(class) {
			record := &musterv1.PluginConfig{Id: recordPrefix + digest(12, class, required.source), Labels: map[string]string{
				"class": class, "kind": required.source.Kind, "namespace": required.source.Namespace, "name": required.source.Name, "guards": strings.Join(required.guards, " "),
			}}
			t.put(Key{}, &musterv1.Resource{Kind: &musterv1.Resource_PluginConfig{PluginConfig: record}})
			t.Records = append(t.Records, Record(record))
		}
	}
}

// nginxConfigMaps returns where ingress-nginx may have its settings for a class. Only the class decides that: otherwise any namespace
// could close the routes of all others with a ConfigMap.
func nginxConfigMaps(class *Object) (keys []Key) {
	const chart = "ingress-nginx"
	release := cmp.Or(class.Annotations["meta.helm.sh/release-name"], class.Labels["app.kubernetes.io/instance"])
	namespaces, names := []string{class.Annotations["meta.helm.sh/release-namespace"]}, []string{release + "-" + chart + "-controller"}
	switch {
	case release == "":
		names = nil
	case strings.Contains(release, chart):
		names = []string{release + "-controller"}
	}
	if namespaces[0] == "" {
		namespaces = []string{chart, "kube-system"}
	}
	if class.Name == "nginx" || (release == "" && strings.Contains(controllerOf(class), chart)) {
		names = append(names, chart+"-controller", "nginx-configuration")
	}
	names = slices.Compact(names)
	for _, namespace := range namespaces {
		for _, name := range names {
			keys = append(keys, Key{"ConfigMap", namespace, name})
		}
	}
	return keys
}

// closesFrom reports whether a problem is about one of the guards.
func closesFrom(guards []convert.ClassGuard, p resource.Problem) bool {
	return slices.ContainsFunc(guards, func(g convert.ClassGuard) bool { return g.File == p.File })
}
