package translate

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// caKey is the entry of a ConfigMap or Secret that holds certificate authorities.
const caKey = "ca.crt"

func sslResource(s *musterv1.Ssl) *musterv1.Resource {
	return &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: s}}
}

// keyPair reads a Secret as an ssl of a type. invalid is the reason if it holds none.
func (t *translator) keyPair(from Key, ref gatewayv1.SecretObjectReference, kind, invalid string) (*musterv1.Ssl, *fault) {
	to := Key{text(ref.Kind, "Secret"), text(ref.Namespace, from.Namespace), string(ref.Name)}
	if text(ref.Group, "") != "" || to.Kind != "Secret" {
		return nil, faultf(invalid, "%s is not a Secret of the core group", to)
	}
	if !t.permitted(from, to) {
		return nil, notPermitted(to)
	}
	secret := body[corev1.Secret](t.get(to))
	if secret == nil {
		return nil, faultf(invalid, "%s does not exist", to)
	}
	s := &musterv1.Ssl{Id: id(from, kind), Type: kind, Cert: string(secret.Data[corev1.TLSCertKey]), Key: string(secret.Data[corev1.TLSPrivateKeyKey])}
	if problems, _ := resource.Validate(sslResource(s)).Warnings(); len(problems) > 0 {
		return nil, faultf(invalid, "%s: %s", to, problems[0].Message)
	}
	return s, nil
}

// termination is what a listener's TLS settings result in.
type termination struct {
	ssl       *musterv1.Ssl
	sslDigest string
	// refused may have other causes too.
	refused, badCert *fault
	// skippedCert is the first of its certificates that cannot be used. The others are served.
	skippedCert *fault
}

// rememberTermination is terminate for the listener at an index of its parent. Parsing keys takes longer than all other work for a listener.
func (t *translator) rememberTermination(l *listener, index int) {
	l.termination = remember(t, fmt.Sprint("TLS of ", l.parent.Key(), " ", index), func() termination {
		t.get(l.gateway.Key())
		t.get(l.parent.Key())
		if t.terminate(l); l.ssl != nil {
			l.sslDigest = string(resource.Digest(sslResource(l.ssl)))
		}
		return l.termination
	})
}

// terminate finds the certificates of a listener at which TLS ends.
func (t *translator) terminate(l *listener) {
	if l.TLS == nil || len(l.TLS.CertificateRefs) == 0 {
		l.badCert = faultf("InvalidCertificateRef", "the listener has no certificateRefs")
		return
	}
	for _, ref := range l.TLS.CertificateRefs {
		switch s, f := t.keyPair(l.parent.Key(), ref, "listener", "InvalidCertificateRef"); {
		case f != nil:
			l.skippedCert = cmp.Or(l.skippedCert, f)
		case l.ssl == nil:
			l.ssl = s
		default:
			l.ssl.Certs, l.ssl.Keys = append(l.ssl.Certs, s.Cert), append(l.ssl.Keys, s.Key)
		}
	}
	if l.ssl == nil {
		l.badCert = l.skippedCert
		return
	}
	l.ssl.Id, l.ssl.Snis = id(l.parent.Key(), string(l.Name)), strings.Fields(l.host)
	if tls := l.gateway.spec.TLS; tls != nil && tls.Frontend != nil && l.Protocol == "HTTPS" {
		t.verifyClients(l, tls.Frontend)
	}
}

func (t *translator) verifyClients(l *listener, config *gatewayv1.FrontendTLSConfig) {
	v := config.Default.Validation
	for _, p := range config.PerPort {
		if p.Port == l.Port {
			v = p.TLS.Validation
		}
	}
	if v == nil {
		return
	}
	// Plain HTTP is allowed: the requirement is the listener's, and routes are bound to listeners.
	l.ssl.Client = &musterv1.SslClient{Depth: new(int32(10)), AllowPlainHttp: new(true)}
	if l.ssl.Client.Ca, l.badCert = t.authorities(l.gateway.Key(), v.CACertificateRefs, "InvalidCACertificateKind"); l.badCert != nil {
		l.refused = &fault{"NoValidCACertificate", l.badCert.message}
	} else if v.Mode == gatewayv1.AllowInsecureFallback {
		l.refused = faultf("UnsupportedValue", "optional client certificates are not supported: remove the mode %s", v.Mode)
	}
}

// clientCertificate adds the certificate that a Gateway shows to backends.
func (t *translator) clientCertificate(g *gateway, ref gatewayv1.SecretObjectReference) *fault {
	s, f := t.keyPair(g.Key(), ref, "client", "InvalidClientCertificateRef")
	if f == nil {
		s.Id += "-backends" // a listener may be called client
		g.clientCert = s.Id
		t.put(g.Key(), sslResource(s))
	}
	return f
}

// authorities returns the certificates in ConfigMaps and Secrets. wrongKind is the reason for others.
func (t *translator) authorities(from Key, refs []gatewayv1.ObjectReference, wrongKind string) (string, *fault) {
	var all []string
	for _, ref := range refs {
		to := Key{string(ref.Kind), text(ref.Namespace, from.Namespace), string(ref.Name)}
		if ref.Group != "" || to.Kind != "ConfigMap" && to.Kind != "Secret" {
			return "", faultf(wrongKind, "%s is neither a ConfigMap nor a Secret", to)
		}
		if !t.permitted(from, to) {
			return "", notPermitted(to)
		}
		var ca string
		switch o := t.get(to); {
		case o == nil:
			return "", faultf("InvalidCACertificateRef", "%s does not exist", to)
		case to.Kind == "Secret":
			ca = string(body[corev1.Secret](o).Data[caKey])
		default:
			ca = body[corev1.ConfigMap](o).Data[caKey]
		}
		trial := &musterv1.Upstream{Id: "trial", Tls: &musterv1.UpstreamTls{Verify: new(true), Ca: ca}}
		if ca == "" || len(resource.Validate(upstreamResource(trial))) > 0 {
			return "", faultf("InvalidCACertificateRef", "%s has no PEM certificates under %s", to, caKey)
		}
		all = append(all, ca)
	}
	return strings.Join(all, "\n"), nil
}

// policy is a BackendTLSPolicy.
type policy struct {
	report              *Report
	tls                 *musterv1.UpstreamTls
	refused, unresolved *fault
}

// tlsFor returns the settings with which a Gateway connects to the policy's targets.
func (p *policy) tlsFor(g *gateway) *musterv1.UpstreamTls {
	settings := proto.CloneOf(p.tls)
	settings.ClientCertId = g.clientCert
	return settings
}

func (t *translator) readPolicies() {
	for _, o := range t.all("BackendTLSPolicy") {
		spec := body[gatewayv1.BackendTLSPolicy](o).Spec
		p := &policy{report: t.report(o), tls: &musterv1.UpstreamTls{Verify: new(true), Sni: string(spec.Validation.Hostname)}}
		for _, name := range spec.Validation.SubjectAltNames {
			p.tls.SubjectAltNames = append(p.tls.SubjectAltNames, cmp.Or(string(name.Hostname), string(name.URI)))
		}
		var refs []gatewayv1.ObjectReference
		for _, ref := range spec.Validation.CACertificateRefs {
			refs = append(refs, gatewayv1.ObjectReference{Group: ref.Group, Kind: ref.Kind, Name: ref.Name})
		}
		if p.tls.Ca, p.unresolved = t.authorities(o.Key(), refs, "InvalidKind"); p.unresolved != nil {
			p.refused = &fault{"NoValidCACertificate", p.unresolved.message}
		} else if text(spec.Validation.WellKnownCACertificates, "System") != "System" {
			p.refused = faultf(Invalid, "wellKnownCACertificates must be System")
		} else if unknown := o.unknownAt("", -1); unknown != "" {
			p.refused = &fault{Invalid, unknown}
		}
		for _, ref := range spec.TargetRefs {
			if ref.Group == "" {
				target := servicePort{Key{string(ref.Kind), o.Namespace, string(ref.Name)}, text(ref.SectionName, "")}
				t.policies[target] = append(t.policies[target], p)
			}
		}
	}
}

// hasPolicy reports whether a BackendTLSPolicy names a port or its Service. Unlike policyFor, it does not
// report the policy as applied.
func (t *translator) hasPolicy(port servicePort) bool {
	return t.policies[port] != nil || t.policies[servicePort{service: port.service}] != nil
}

// maxAncestors is how many the status of a policy can hold.
const maxAncestors = 16

// policyFor returns the policy for a port of a Service, nil if it has none, and enters the Gateway
// into the status of all that compete for it.
func (t *translator) policyFor(port servicePort, g *gateway) *policy {
	var winner *policy
	for _, rivals := range [][]*policy{t.policies[port], t.policies[servicePort{service: port.service}]} {
		for i, p := range rivals {
			winner = cmp.Or(winner, p)
			if t.memo != nil { // stream routes are not remembered
				t.memo.volatile = true
			}
			refused, status := p.refused, &p.report.status
			if i > 0 {
				refused = faultf("Conflicted", "%s is older and has the same target", rivals[0].report.Object.Key())
			}
			ref := &gatewayv1.ParentReference{
				Group: new(gatewayv1.Group(gatewayv1.GroupName)), Kind: new(gatewayv1.Kind("Gateway")),
				Namespace: new(gatewayv1.Namespace(g.Namespace)), Name: gatewayv1.ObjectName(g.Name),
			}
			if len(status.Ancestors) < maxAncestors && !slices.ContainsFunc(status.Ancestors, func(a ParentStatus) bool { return reflect.DeepEqual(a.AncestorRef, ref) }) {
				conditions := []metav1.Condition{condition("Accepted", refused), condition("ResolvedRefs", p.unresolved)}
				status.Ancestors = append(status.Ancestors, ParentStatus{AncestorRef: ref, Conditions: conditions})
			}
		}
	}
	return winner
}
