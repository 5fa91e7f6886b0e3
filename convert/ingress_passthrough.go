package convert

import (
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/closed"
	"github.com/musterhq/muster/resource"
)

// Data planes end TLS also for a host with ssl-passthrough, as ingress-nginx does unless it has a flag. The backend
// may rely on TLS and on client certificates of its own, so it must be reached with TLS and without a certificate:
// one that demands certificates then admits nobody, instead of everybody.

// passthrough returns the annotation ssl-passthrough if it asks for something, else nil.
func (i ingress) passthrough() *value {
	v := i.note("ssl-passthrough")
	if text := strings.TrimSpace(v.text()); text == "" || strings.EqualFold(text, "false") {
		return nil
	}
	return v
}

// passthroughProblem says why an Ingress with ssl-passthrough cannot be served, or returns "".
func (i ingress) passthroughProblem() string {
	switch {
	case i.passthrough() == nil:
		return ""
	case !i.nginx:
		return "it applies only to Ingresses for ingress-nginx"
	case !isTLS(i.note("backend-protocol", "upstream-scheme").text()):
		return "the backend would get plain HTTP; set backend-protocol: HTTPS if the data plane may end the client's TLS"
	case i.note("proxy-ssl-secret") != nil:
		return "with proxy-ssl-secret every client would reach the backend with that certificate"
	}
	return ""
}

func isTLS(scheme string) bool {
	return slices.Contains([]string{"https", "grpcs"}, strings.ToLower(strings.TrimSpace(scheme)))
}

// endPassthrough reports or closes an Ingress with ssl-passthrough. Its hosts get the default certificate if they
// have no other, since such Ingresses often list none.
func (k *kubernetes) endPassthrough(i ingress, s *kubeService) {
	from := i.passthrough()
	if from == nil {
		return
	}
	if problem := i.passthroughProblem(); problem != "" {
		k.close(s.GetPlugins(), resource.WhereService, "ssl-passthrough", problem, from)
		return
	}
	k.warn(from, "TLS ends at the data plane: clients get the host's certificate instead of the backend's, and the backend gets no client certificates", "")
	for _, rule := range i.get("spec", "rules").items() {
		if host := hostOf(rule); host != "" && !i.private && !k.host(host).TLS && !k.host(host).Client.required() {
			k.serve(kubeCertificate{from: from, hosts: k.namesOf(host), orDefault: true})
		}
	}
}

// guardPassthrough closes a route of a host with ssl-passthrough, of whichever Ingress, unless all its requests
// reach a backend with TLS and without a certificate. The solver of an ACME challenge needs no TLS, but a rewrite could lead to any path.
func (k *kubernetes) guardPassthrough(i ingress, s *kubeService, r *kubeRoute, path *value) {
	plugin := func(name string) bool {
		return r.own(name) != nil || s.GetPlugins()[name] != nil || k.isShared(s, name)
	}
	var problem string
	switch {
	case closed.Is(s.GetPlugins()):
		return
	case r.Upstream.GetTls().GetClientCert() != "" || i.note("proxy-ssl-secret") != nil:
		problem = "every client would reach the backend with the data plane's certificate"
	case !isTLS(r.Upstream.GetScheme()) && (!isChallenge(pathOf(path)) || i.note("rewrite-target") != nil):
		problem = "the backend would get plain HTTP; set backend-protocol: HTTPS"
	case plugin("traffic-split") || plugin("proxy-mirror"):
		problem = "traffic-split or a mirror would send its requests to other backends"
	default:
		return
	}
	k.closeRoute(r.Route, "its host has ssl-passthrough, and "+problem, r.from)
}
