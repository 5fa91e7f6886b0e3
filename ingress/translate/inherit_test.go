package translate_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/musterhq/muster/ingress/translate"
)

// gatewayService returns the Service that is written for a Gateway, nil for none, and the Gateway's warnings.
func gatewayService(model, infrastructure string, existing *corev1.Service) (*corev1.Service, string) {
	objects := fmt.Sprintf(`- {kind: Service, metadata: {namespace: muster, name: envoy, %s}, spec: {type: LoadBalancer}}
- {kind: Gateway, metadata: {namespace: shop, name: web}, spec: {gatewayClassName: muster, infrastructure: {%s}, listeners: [{name: http, port: 80, protocol: HTTP}]}}
`, model, infrastructure)
	if existing != nil {
		objects += "- " + string(must(json.Marshal(existing)))
	}
	plan, key := translate.Translate(load(objects), options(), nil), translate.Key{Kind: "Gateway", Namespace: "shop", Name: "web"}
	return plan.Services[key], strings.Join(plan.Reports[key].Warnings, "\n")
}

func TestTranslate_ANewServiceInheritsAnnotations(t *testing.T) {
	const (
		gke    = "networking.gke.io/load-balancer-type: "
		aws    = "service.beta.kubernetes.io/aws-load-balancer-"
		azure  = "service.beta.kubernetes.io/azure-"
		ranges = "service.beta.kubernetes.io/load-balancer-source-ranges: "
	)
	for _, c := range []struct {
		name, model, own, want string
		warned                 bool
	}{
		{name: "internal", model: gke + "Internal", want: gke + "Internal"},
		{name: "the PROXY protocol", model: aws + "proxy-protocol: '*'", own: "team: a", want: aws + "proxy-protocol: '*', team: a"},
		{name: "a subnet", model: "yandex.cloud/subnet-id: s, " + aws + "subnets: s", want: "yandex.cloud/subnet-id: s, " + aws + "subnets: s"},
		{name: "tools", model: "meta.helm.sh/release-name: a, helm.sh/resource-policy: keep, argocd.argoproj.io/tracking-id: a"},
		{name: "addresses", model: aws + "eip-allocations: a, " + aws + "private-ipv4-addresses: a, " + azure + "load-balancer-ipv4: a, " + azure + "pip-name: a, " +
			"metallb.io/loadBalancerIPs: a, lbipam.cilium.io/ips: a, networking.gke.io/load-balancer-ip-addresses: a"},
		{name: "names", model: "external-dns.alpha.kubernetes.io/hostname: a, external-dns.alpha.kubernetes.io/internal-hostname: a, " + azure + "dns-label-name: a, " +
			aws + "name: a, load-balancer.hetzner.cloud/name: a, kubernetes.digitalocean.com/load-balancer-id: a"},
		{name: "ids", model: "service.beta.kubernetes.io/linode-loadbalancer-nodebalancer-id: a, service.kubernetes.io/tke-existed-lbid: a, " +
			"loadbalancer.openstack.org/port-id: a, service.beta.kubernetes.io/scw-loadbalancer-ip-ids: a, kubernetes.civo.com/ipv4-address: a, load-balancer.hetzner.cloud/private-ipv4: a"},
		{name: "what clouds write", model: "cloud.google.com/neg-status: a, service.kubernetes.io/tcp-forwarding-rule: a"},
		{name: "a Gateway can be internal", model: aws + "scheme: internet-facing", own: aws + "scheme: internal", want: aws + "scheme: internal"},
		{name: "but not public", model: gke + "Internal", own: gke + "''", want: gke + "Internal", warned: true},
		{name: "also by another key", model: aws + "internal: 'true'", own: aws + "scheme: internet-facing", want: aws + "internal: 'true'", warned: true},
		{name: "or by a value that muster does not know", model: "metallb.io/address-pool: lan", own: "metallb.io/address-pool: wan", want: "metallb.io/address-pool: lan", warned: true},
		{name: "or where internal is the default", model: aws + "type: external", own: aws + "scheme: internet-facing", want: aws + "type: external", warned: true},
		{name: "a public group's Gateway can choose", model: "metallb.io/address-pool: public", own: "metallb.io/address-pool: lan", want: "metallb.io/address-pool: lan"},
		{name: "a controller of AWS", own: aws + "type: external", want: aws + "type: external"},
		{name: "fewer sources", model: ranges + "10.0.0.0/8", own: ranges + "10.1.0.0/16", want: ranges + "10.1.0.0/16"},
		{name: "more sources", model: ranges + "10.0.0.0/8", own: ranges + "'10.1.0.0/16, 10.0.0.0/7'", want: ranges + "10.0.0.0/8", warned: true},
	} {
		s, warnings := gatewayService("annotations: {"+c.model+"}", "annotations: {"+c.own+"}", nil)
		maps.DeleteFunc(s.Annotations, func(key, _ string) bool { return strings.HasPrefix(key, "muster/") })
		want := map[string]string{}
		must(0, yaml.Unmarshal([]byte("{"+c.want+"}"), &want))
		if diff := cmp.Diff(want, s.Annotations); diff != "" || (warnings != "") != c.warned {
			t.Errorf("%s: warnings %q, annotations (-want +got)\n%s", c.name, warnings, diff)
		}
	}
}

func TestTranslate_ANewServiceInheritsTheLabelsThatSelectAPool(t *testing.T) {
	s, _ := gatewayService("labels: {pool: lan, "+chartLabels("a", "envoy", false)+"}", "", nil)
	if want := map[string]string{"pool": "lan", "gateway.networking.k8s.io/gateway-name": "web"}; !maps.Equal(s.Labels, want) {
		t.Errorf("labels %v", s.Labels)
	}
}

func TestTranslate_OnlyServicesThatInheritedFollowTheModel(t *testing.T) {
	const internal = "annotations: {networking.gke.io/load-balancer-type: Internal}"
	inheriting, _ := gatewayService("", "", nil)
	if s, _ := gatewayService(internal, "", inheriting); s.Annotations["networking.gke.io/load-balancer-type"] != "Internal" {
		t.Errorf("a Service that inherits has %v", s.Annotations)
	}

	delete(inheriting.Annotations, "muster/inherits")
	released, _ := gatewayService("", "", inheriting)
	if s, warnings := gatewayService(internal, "", released); s != nil || !strings.Contains(warnings, "may be public: networking.gke.io/load-balancer-type") {
		t.Errorf("an older Service becomes %v, with the warnings %q", s, warnings)
	}
	s, warnings := gatewayService(internal, "annotations: {muster/inherits: 'true'}", released)
	if s.Annotations["networking.gke.io/load-balancer-type"] != "Internal" || warnings != "" {
		t.Errorf("after the warning's remedy it has %v, with the warnings %q", s.Annotations, warnings)
	}
}
