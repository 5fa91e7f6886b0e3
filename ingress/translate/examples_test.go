package translate_test

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"
)

// This file makes clusters of the examples of package convert. Those are files from anywhere: they have several classes,
// lack Services, and have placeholders for certificates.

type manifest = map[string]any

// example is a set of objects that is complete both as files and as a cluster.
type example struct {
	name    string
	objects []manifest
}

func textAt(m manifest, path ...string) string {
	text, _, _ := unstructured.NestedString(m, path...) // another type counts as absent
	return text
}

// listAt returns the objects in a list, not copies.
func listAt(m manifest, path ...string) (items []manifest) {
	field, _, _ := unstructured.NestedFieldNoCopy(m, path...)
	list, _ := field.([]any)
	for _, item := range list {
		if item, isObject := item.(manifest); isObject {
			items = append(items, item)
		}
	}
	return items
}

func copyOf(v any) (m manifest) {
	must(0, json.Unmarshal(must(json.Marshal(v)), &m))
	return m
}

func parse(format string, values ...any) (m manifest) {
	must(0, yaml.Unmarshal(fmt.Appendf(nil, format, values...), &m))
	return m
}

// admitted returns the objects that an API server could hold, each with a namespace and an age.
func admitted(objects []any) (all []manifest) {
	seen := map[string]bool{}
	for i, object := range objects {
		m := copyOf(object)
		kind := kindNamed(textAt(m, "kind"))
		metadata, _ := m["metadata"].(manifest)
		if kind.Name == "" || metadata == nil || textAt(m, "apiVersion") != strings.TrimPrefix(kind.Group+"/"+kind.Versions[0], "/") {
			continue
		}
		metadata["namespace"] = cmp.Or(textAt(metadata, "namespace"), "default")
		metadata["creationTimestamp"] = cmp.Or(textAt(metadata, "creationTimestamp"), fmt.Sprintf("2030-01-01T00:%02d:%02dZ", i/60, i%60))
		if o, err := kind.Decode(copyOf(m)); err == nil && !seen[o.Key().String()] {
			seen[o.Key().String()], all = true, append(all, m)
		}
	}
	return all
}

// examplesOf returns one example for the Ingresses of each namespace and class, and one for each rule of a route.
// Namespaces stay apart because only the controller protects them from each other.
func examplesOf(objects []any) (examples []example) {
	all := admitted(objects)
	ingresses := map[[2]string][]manifest{}
	for _, m := range all {
		switch namespace := textAt(m, "metadata", "namespace"); m["kind"] {
		case "Ingress":
			key := [2]string{namespace, cmp.Or(textAt(m, "spec", "ingressClassName"), textAt(m, "metadata", "annotations", "kubernetes.io/ingress.class"))}
			ingresses[key] = append(ingresses[key], m)
		case "HTTPRoute", "GRPCRoute":
			for i := range listAt(m, "spec", "rules") {
				name := fmt.Sprint(m["kind"], " ", textAt(m, "metadata", "name"), " ", i)
				examples = append(examples, example{name, completed(namespace, ruleWithGateway(m, i), all)})
			}
		}
	}
	for key, group := range ingresses {
		examples = append(examples, example{"Ingresses " + key[0] + " " + key[1], completed(key[0], withClass(group, key[1]), all)})
	}
	return examples
}

// withClass gives Ingresses a class of the controller, whose name says for which gateway they were written.
func withClass(ingresses []manifest, was string) []manifest {
	class := "nginx"
	if strings.Contains(was, "apisix") {
		class = "apisix"
	}
	for _, m := range ingresses {
		must(0, unstructured.SetNestedField(m, class, "spec", "ingressClassName"))
		const other = "k8s.apisix.apache.org/svc-namespace"
		if textAt(m, "metadata", "annotations", other) != "" { // the controller allows no other namespace
			must(0, unstructured.SetNestedField(m, textAt(m, "metadata", "namespace"), "metadata", "annotations", other))
		}
	}
	return append(ingresses, parse("{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: %s}, spec: {controller: example.com/muster}}", class))
}

// ruleWithGateway returns a route with one of its rules, and a Gateway for it.
func ruleWithGateway(route manifest, i int) []manifest {
	route = copyOf(route)
	spec, rule := route["spec"].(manifest), listAt(route, "spec", "rules")[i]
	spec["parentRefs"], spec["rules"] = []any{manifest{"name": "edge"}}, []any{rule}
	// These are no filters, and muster convert reports that it has only a part of them.
	for _, field := range []string{"timeouts", "retry", "sessionPersistence"} {
		delete(rule, field)
	}
	// muster convert leaves other kinds out with a note. The Gateway API requires errors for their share.
	if refs, has := rule["backendRefs"].([]any); has {
		rule["backendRefs"] = slices.DeleteFunc(refs, func(ref any) bool { return cmp.Or(textAt(ref.(manifest), "kind"), "Service") != "Service" })
	}
	return []manifest{route, parse(`{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {namespace: %s, name: edge},
 spec: {gatewayClassName: muster, listeners: [{name: http, port: 80, protocol: HTTP}]}}`, textAt(route, "metadata", "namespace"))}
}

// completed adds the objects of the namespace that the subjects may use.
func completed(namespace string, subjects, all []manifest) []manifest {
	text, services := string(must(json.Marshal(subjects))), map[string]manifest{}
	objects := slices.Clone(subjects)
	for _, m := range all {
		name := textAt(m, "metadata", "name")
		if textAt(m, "metadata", "namespace") != namespace {
			continue
		}
		switch m["kind"] {
		case "Service":
			services[name] = copyOf(m)
		case "BackendTrafficPolicy", "HTTPRoutePolicy":
			objects = append(objects, m)
		case "Secret", "ConfigMap", "PluginConfig", "ApisixPluginConfig":
			if strings.Contains(text, name+`"`) { // not the ConfigMap of ingress-nginx, which only convert reads
				objects = append(objects, withCertificates(m))
			}
		}
	}
	given := maps.Clone(services)
	for _, subject := range subjects {
		eachBackend(subject, func(name string, port any) {
			if given[name] != nil {
				return
			}
			if services[name] == nil {
				services[name] = parse("{apiVersion: v1, kind: Service, metadata: {namespace: %s, name: %q}, spec: {ports: []}}", namespace, name)
			}
			spec := services[name]["spec"].(manifest)
			spec["ports"] = append(spec["ports"].([]any), manifest{"name": fmt.Sprint("p", port), "port": port})
		})
	}
	for _, name := range slices.Sorted(maps.Keys(services)) {
		objects = append(objects, services[name], endpointsOf(services[name]))
	}
	return objects
}

// eachBackend visits the Services that an object refers to by a port's number, and moves them to its namespace.
func eachBackend(v any, visit func(name string, port any)) {
	switch v := v.(type) {
	case []any:
		for _, item := range v {
			eachBackend(item, visit)
		}
	case manifest:
		port := v["port"]
		if ofIngress, is := port.(manifest); is {
			port = ofIngress["number"]
		}
		if _, isNumber := port.(float64); isNumber && v["name"] != nil && v["protocol"] == nil {
			delete(v, "namespace")
			visit(textAt(v, "name"), port)
		}
		for _, field := range v {
			eachBackend(field, visit)
		}
	}
}

// endpointsOf gives a Service the address that muster convert writes for it, also as its only endpoint.
func endpointsOf(service manifest) manifest {
	namespace, name := textAt(service, "metadata", "namespace"), textAt(service, "metadata", "name")
	address, headless := name+"."+namespace+".svc.cluster.local", textAt(service, "spec", "clusterIP") == "None"
	if !headless {
		must(0, unstructured.SetNestedField(service, address, "spec", "clusterIP"))
	}
	var ports []any
	for _, p := range listAt(service, "spec", "ports") {
		port := p["port"]
		if target, isNumber := p["targetPort"].(float64); isNumber && headless {
			port = target
		}
		ports = append(ports, manifest{"name": textAt(p, "name"), "port": port})
	}
	slice := parse(`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {namespace: %s, name: %q, labels: {kubernetes.io/service-name: %[2]q}},
 addressType: IPv4, endpoints: [{addresses: [%q]}]}`, namespace, name, address)
	slice["ports"] = ports
	return slice
}

// withCertificates returns an object as an API server has it, and with real certificates.
func withCertificates(m manifest) manifest {
	m = copyOf(m)
	cert, key := keyPair(textAt(m, "metadata", "name"))
	for _, field := range []string{"data", "stringData"} {
		entries, _ := m[field].(manifest)
		for name, value := range maps.Clone(entries) {
			entry := map[string]string{"tls.crt": cert, "ca.crt": cert, "tls.key": key}[name]
			switch {
			case entry != "" && m["kind"] == "ConfigMap":
				entry = decoded(entry)
			case entry == "" && field == "stringData":
				entry = base64.StdEncoding.EncodeToString(fmt.Append(nil, value))
			case entry == "":
				continue
			}
			must(0, unstructured.SetNestedField(m, entry, "data", name))
		}
	}
	delete(m, "stringData")
	return m
}
