package controller

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// danglingReferences returns the error of a server for the references that changes leave without a target.
func danglingReferences(after map[resource.Key]*musterv1.Resource, changes []*musterv1.Change) error {
	bad := &errdetails.BadRequest{}
	for key, r := range after {
		for _, ref := range resource.References(r) {
			if after[ref.To] != nil {
				continue
			}
			v := &errdetails.BadRequest_FieldViolation{Field: key.String() + "." + ref.Path, Reason: resource.CodeReferenced}
			if at := slices.IndexFunc(changes, func(c *musterv1.Change) bool { return keyOf(c) == key }); at >= 0 {
				v.Field, v.Reason = fmt.Sprintf("changes[%d].put.%s.%s", at, resource.KindName(key.Kind), ref.Path), resource.CodeReference
			}
			bad.FieldViolations = append(bad.FieldViolations, v)
		}
	}
	if len(bad.FieldViolations) == 0 {
		return nil
	}
	refusal, _ := status.New(codes.InvalidArgument, "").WithDetails(bad)
	return refusal.Err()
}

// certificateRig has a Gateway's class and route. Its server refuses the certificates of Secrets whose names begin with "expired".
type certificateRig struct {
	*rig
	names map[string]string // by certificate
}

func newCertificateRig(t *testing.T) certificateRig {
	t.Helper()
	r := certificateRig{newRig(t, Config{}), map[string]string{}}
	r.server.checksReferences = true
	r.server.refuses = func(put *musterv1.Resource) string {
		switch at := slices.IndexFunc(r.namesIn(put.GetSsl()), func(name string) bool { return strings.HasPrefix(name, "expired") }); at {
		case -1:
			return ""
		case 0:
			return "ssl.cert"
		default:
			return fmt.Sprintf("ssl.certs[%d]", at-1)
		}
	}
	r.namespace("a")
	r.inform(`{kind: GatewayClass, metadata: {name: muster}, spec: {controllerName: github.com/musterhq/muster/edge}}`)
	r.inform(`{kind: HTTPRoute, metadata: {namespace: a, name: shop}, spec: {parentRefs: [{name: web}], hostnames: [shop.test], rules: [{backendRefs: [{name: web, port: 80}]}]}}`)
	return r
}

func (r certificateRig) namesIn(s *musterv1.Ssl) []string {
	names := []string{r.names[s.GetCert()]}
	for _, cert := range s.GetCerts() {
		names = append(names, r.names[cert])
	}
	return names
}

// listen gives the Gateway one listener with new Secrets of these names. spec has further fields.
func (r certificateRig) listen(listener, spec string, secrets ...string) {
	var refs string
	for _, name := range secrets {
		pair, err := selfSigned()
		r.check(err)
		data, err := json.Marshal(map[string][]byte{"tls.crt": []byte(pair.Cert), "tls.key": []byte(pair.Key), "ca.crt": []byte(pair.Cert)})
		r.check(err)
		r.inform(fmt.Sprintf(`{kind: Secret, metadata: {namespace: a, name: %s}, data: %s}`, name, data))
		r.names[pair.Cert], refs = name, refs+"{name: "+name+"},"
	}
	r.inform(fmt.Sprintf(`{kind: Gateway, metadata: {namespace: a, name: web}, spec: {gatewayClassName: muster,
  listeners: [{name: %s, port: 443, protocol: HTTPS, tls: {certificateRefs: [%s]}}], %s}}`, listener, refs, spec))
	r.work()
}

func (r certificateRig) served() (names []string) {
	for _, stored := range r.server.resources {
		if s := stored.GetSsl(); s.GetType() == "listener" {
			names = append(names, r.namesIn(s)...)
		}
	}
	return names
}

func TestLeader_RefusedCertificatesLeaveTheOthersOfTheirListener(t *testing.T) {
	const demand = `tls: {frontend: {default: {validation: {caCertificateRefs: [{group: "", kind: Secret, name: shop}]}}}}`
	for _, spec := range []string{"", demand} {
		r := newCertificateRig(t)
		r.listen("all", spec, "expired1", "shop", "expired2", "expired3", "expired4", "expired5", "blog", "expired6")
		if got := r.served(); !slices.Equal(got, []string{"shop", "blog"}) || r.routes() != "shop.test" {
			t.Errorf("with %q: certificates %v, routes %s", spec, got, r.routes())
		}
		if got := fmt.Sprint(r.kube.statuses["web"]); !strings.Contains(got, "ssl.cert: is refused") {
			t.Errorf("with %q: status %s", spec, got)
		}
	}
}

func TestLeader_ARefusedCertificateIsOnlyInTheStatusOfItsObject(t *testing.T) {
	r := newCertificateRig(t)
	r.listen("first", "", "expired")
	r.inform(`{kind: ListenerSet, metadata: {namespace: a, name: more}, spec: {parentRef: {name: web},
  listeners: [{name: old, port: 443, protocol: HTTPS, hostname: old.test, tls: {certificateRefs: [{name: expired}]}}]}}`)
	r.listen("first", "allowedListeners: {namespaces: {from: Same}}", "shop")
	if set, gateway := fmt.Sprint(r.kube.statuses["more"]), fmt.Sprint(r.kube.statuses["web"]); !strings.Contains(set, "refused") || strings.Contains(gateway, "refused") {
		t.Errorf("the ListenerSet has %s\nthe Gateway has %s", set, gateway)
	}
}

func TestLeader_AKeptListenerKeepsItsCertificate(t *testing.T) {
	r := newCertificateRig(t)
	r.listen("first", "", "shop")
	r.listen("second", "", "expired")
	r.inform(ingress("a", "blog", "blog.test", "/", "", ""))
	r.work()
	if got := r.served(); !slices.Equal(got, []string{"shop"}) || r.routes() != "blog.test, shop.test" || r.group.behind() != nil {
		t.Errorf("certificates %v, routes %s, error %v", got, r.routes(), r.group.behind())
	}
	r.listen("second", "", "renewed")
	if got := r.served(); !slices.Equal(got, []string{"renewed"}) || len(r.group.refusals) > 0 {
		t.Errorf("after the renewal: certificates %v, refusals %v", got, r.group.refusals)
	}
}
