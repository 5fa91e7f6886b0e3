package convert

import (
	"cmp"
)

// nginxPort returns the port by which ingress-nginx reaches a backend, for [kubernetes.node]. An Ingress may name a
// targetPort instead of a port, and an ExternalName is reached at its targetPort.
func (k *kubernetes) nginxPort(namespace, name string, port *value) *value {
	if port == nil {
		return nil
	}
	spec, found := k.find("Service", namespace, name).field("spec"), k.servicePort(namespace, name, port)
	isExternal := spec.get("externalName").text() != ""
	if found == nil && !isExternal { // which has every port
		for _, p := range spec.get("ports").items() {
			if p.get("targetPort").text() == port.text() && cmp.Or(p.get("protocol").text(), "TCP") == "TCP" {
				return port.withText(p.get("port").text())
			}
		}
	}
	target := found.get("targetPort")
	if number, _ := target.asNumber(); !isExternal || number == 0 || target.text() == found.get("port").text() {
		return port
	}
	return port.withText(target.text())
}
