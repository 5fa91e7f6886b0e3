//go:build cluster && linux

package test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	cryptorand "crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testseed"
)

// tlsSecret returns one for the host NAME.test, which expires after a time.
func tlsSecret(t *testing.T, name string, lifetime time.Duration) string {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), cryptorand.Reader)
	check(t, err)
	template := &x509.Certificate{DNSNames: []string{name + ".test"}, NotBefore: time.Now().AddDate(0, 0, -2), NotAfter: time.Now().Add(lifetime)}
	cert, err := x509.CreateCertificate(cryptorand.Reader, template, template, key.Public(), key)
	check(t, err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	check(t, err)
	return fmt.Sprintf(`{apiVersion: v1, kind: Secret, metadata: {name: %s}, stringData: {tls.crt: %q, tls.key: %q}}`,
		name, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}))
}

// addition is what is added to a working cluster: an object, or a listener or certificate of its Gateway.
type addition struct{ object, listener, certificate string }

// sharedGateway has working listeners for all protocols but TCP.
func sharedGateway(a addition) string {
	return fmt.Sprintf(`{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: shared},
  spec: {gatewayClassName: muster, allowedListeners: {namespaces: {from: All}}, listeners: [%s
    {name: http, port: 80, protocol: HTTP}, {name: https, port: 443, protocol: HTTPS, tls: {certificateRefs: [%s {name: good}]}},
    {name: tls, port: 8443, protocol: TLS, hostname: good.test, tls: {certificateRefs: [{name: good}]}}]}}`, a.listener, a.certificate)
}

// additions returns generators of invalid or unready objects for the host bad.test.
func additions(r *rand.Rand) []func() addition {
	pick := func(choices ...string) string { return choices[r.IntN(len(choices))] }
	secret := func() string { return pick("missing", "expired", "garbage") }
	listener := func() string {
		return "{name: bad, " + pick(
			"port: "+pick("80", "443", "8443", "9443")+", protocol: HTTPS, hostname: bad.test, tls: {certificateRefs: [{name: "+secret()+"}]}",
			"port: "+pick("80", "443", "8443")+", protocol: TLS, hostname: bad.test, tls: {certificateRefs: [{name: "+secret()+"}]}",
			"port: "+pick("80", "443")+", protocol: TLS, hostname: bad.test, tls: {mode: Passthrough}",
			"port: "+pick("443", "8443")+", protocol: HTTP, hostname: bad.test",
			"port: "+pick("80", "443", "8443")+", protocol: "+pick("TCP", "UDP"),
			"port: 443, protocol: HTTPS, hostname: bad.test, tls: {certificateRefs: [{name: good}], options: {example.com/option: a}}",
		) + "},"
	}
	object := func(kind, spec string) addition {
		return addition{object: fmt.Sprintf("{apiVersion: gateway.networking.k8s.io/v1, kind: %s, metadata: {name: bad}, spec: {%s}}", kind, spec)}
	}
	const backend = "backendRefs: [{name: shop, port: 80}]"
	return []func() addition{
		func() addition { return addition{listener: listener()} },
		func() addition { return addition{listener: listener()} },
		func() addition {
			return addition{certificate: "{name: " + secret() + pick("", ", namespace: muster") + "},"}
		},
		func() addition {
			return object("ListenerSet", "parentRef: {name: shared}, listeners: ["+listener()+"]")
		},
		func() addition { return object("Gateway", "gatewayClassName: muster, listeners: ["+listener()+"]") },
		func() addition {
			return object("HTTPRoute", "parentRefs: [{name: shared}], hostnames: [bad.test], rules: [{"+pick(
				"backendRefs: [{name: missing, port: 80}]", "backendRefs: [{name: shop, port: 81}]", "backendRefs: [{namespace: muster, name: envoy, port: 80}]",
				backend+`, matches: [{path: {type: RegularExpression, value: "/(?!admin).*"}}]`,
				backend+`, matches: [{headers: [{type: RegularExpression, name: a, value: "("}]}]`,
				backend+`, filters: [{type: ExtensionRef, extensionRef: {group: "", kind: ConfigMap, name: `+pick("missing", "garbage")+`}}]`,
				backend+`, filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: a, value: "$env://KEY"}]}}]`,
			)+"}]")
		},
		func() addition {
			return object(pick("TLSRoute", "GRPCRoute"), "parentRefs: [{name: shared}], hostnames: [bad.test], rules: [{backendRefs: [{name: missing, port: 80}]}]")
		},
		func() addition {
			return object("BackendTLSPolicy", `targetRefs: [{group: "", kind: Service, name: bad}],
  validation: {hostname: bad.test, caCertificateRefs: [{group: "", kind: Secret, name: `+secret()+"}]}")
		},
		func() addition {
			return addition{object: strings.Replace(ingressOf("default", "bad", "bad.test", "/", "", ""), "name: shop", "name: missing", 1)}
		},
		func() addition {
			return addition{object: ingressOf("default", "bad", "bad.test", "/", "", "tls: [{hosts: [bad.test], secretName: "+secret()+"}]")}
		},
		func() addition {
			annotation := "nginx.ingress.kubernetes.io/" + pick(
				"auth-tls-secret: default/"+secret(), "server-snippet: 'deny all;'", "whitelist-source-range: garbage", "auth-url: garbage",
				"custom-headers: default/missing", "proxy-ssl-secret: default/"+secret(), "ssl-passthrough: 'true'", "canary: 'true'", "rewrite-target: /$9",
			)
			return addition{object: ingressOf("default", "bad", "bad.test", "/", annotation, pick("", "tls: [{hosts: [bad.test], secretName: good}]"))}
		},
	}
}

// response returns the status for a URL at an address, with the names of the certificate.
func response(ctx context.Context, address, url string) string {
	client := &http.Client{
		Timeout:       10 * time.Second,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true, //nolint:gosec // the names are compared
			DialContext: func(ctx context.Context, network, to string) (net.Conn, error) {
				_, port, _ := net.SplitHostPort(to)
				return new(net.Dialer).DialContext(ctx, network, net.JoinHostPort(address, port))
			},
		},
	}
	req, _ := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	resp, err := client.Do(req)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	if resp.TLS != nil {
		return resp.Status + " " + strings.Join(resp.TLS.PeerCertificates[0].DNSNames, ",")
	}
	return resp.Status
}

// isolation adds one invalid or unready object at a time. The responses for other hosts stay the same, and later changes
// of the object's namespace are served.
func (c *shop) isolation(t *testing.T) {
	working := []string{
		tlsSecret(t, "good", time.Hour), tlsSecret(t, "expired", -time.Hour), sharedGateway(addition{}),
		`{apiVersion: v1, kind: Secret, metadata: {name: garbage}, stringData: {tls.crt: a, tls.key: b, ca.crt: c}}`,
		`{apiVersion: v1, kind: ConfigMap, metadata: {name: garbage}, data: {plugins.yaml: "key-auth: ["}}`,
		strings.Replace(httpRoute("good", "shop"), "{name: web}", "{name: shared}", 1),
		`{apiVersion: gateway.networking.k8s.io/v1, kind: TLSRoute, metadata: {name: good},
  spec: {parentRefs: [{name: shared}], hostnames: [good.test], rules: [{backendRefs: [{name: shop, port: 80}]}]}}`,
		ingressOf("default", "good", "good.test", "/", "", "tls: [{hosts: [good.test], secretName: good}]"),
	}
	c.apply(t, working...)
	c.await(t, "gateway/shared", programmed, "True")
	gateway, ingress := c.await(t, "gateway/shared", "{.status.addresses[0].value}", "."), c.await(t, "ingress/good", ingressAddress, ".")
	want := map[[2]string]string{
		{gateway, "http://good.test"}: "200 OK", {gateway, "https://good.test"}: "200 OK good.test", {gateway, "https://good.test:8443"}: "200 OK good.test",
		{gateway, "http://other.test"}: "404 Not Found", {c.address, "http://shop.test"}: "200 OK",
		{ingress, "http://good.test"}: "301 Moved Permanently", {ingress, "https://good.test"}: "200 OK good.test", {ingress, "http://other.test"}: "404 Not Found",
	}
	unchanged := func() error {
		got := map[[2]string]string{}
		for target := range want {
			got[target] = response(t.Context(), target[0], target[1])
		}
		if !maps.Equal(got, want) {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	}
	eventually(t, "the cluster works", unchanged)

	seed := testseed.Value()
	generators := additions(rand.New(rand.NewPCG(seed, 0))) //nolint:gosec // a test's choices
	for round := range 5 * len(generators) {
		a, marker := generators[round%len(generators)](), fmt.Sprintf("marker%d.test", round)
		c.apply(t, sharedGateway(a), a.object)
		c.apply(t, ingressOf("default", "marker", marker, "/", "", ""))
		served := func() error { return answered(ingress, marker+"/", "200 OK") }
		eventually(t, fmt.Sprintf("a later Ingress is served (seed %d, %+v)", seed, a), served)
		if err := unchanged(); err != nil {
			t.Fatalf("seed %d, with %+v: %v", seed, a, err)
		}
		if a.object != "" {
			c.kubectl(t, a.object, "delete", "-f", "-")
		}
	}
	c.kubectl(t, strings.Join(working, "\n---\n"), "delete", "-f", "-")
	c.kubectl(t, "", "delete", "ingress/marker")
}
