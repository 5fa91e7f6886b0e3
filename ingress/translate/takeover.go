package translate

import (
	"cmp"
	"slices"
	"strings"

	"github.com/musterhq/muster/convert"
	"github.com/musterhq/muster/resource"
)

// A class that another controller served may have had guards for all its Ingresses. This file finds them, so that package convert
// closes the routes that they guarded.

const kongClusterPlugin = "KongClusterPlugin"

// inherited returns the objects that may hold such guards for an IngressClass.
func (t *translator) inherited(class *Object) (files []convert.File) {
	for _, key := range nginxConfigMaps(class) {
		if o := t.get(key); o != nil {
			files = append(files, fileOf(o))
		}
	}
	for _, o := range t.all(kongClusterPlugin) {
		if o.Labels["global"] == "true" && cmp.Or(o.Annotations["kubernetes.io/ingress.class"], "kong") == class.Name {
			files = append(files, fileOf(o))
		}
	}
	return files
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

// closesFrom reports whether a problem says that one of the files closes routes.
func closesFrom(files []convert.File, p resource.Problem) bool {
	return strings.Contains(p.Message, "responds with 503") && slices.ContainsFunc(files, func(f convert.File) bool { return f.Name == p.File })
}
