package translate

import (
	"cmp"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// rank orders the claims of one namespace to a host, before their age: where one object demands client
// certificates, the host does, and a certificate that is missing or broken does not displace a good one.
type rank int

const (
	unclaimed  rank = iota
	verified        // demands client certificates
	unverified      // demands them, but lacks a Secret
	valid
	broken
	defaulted // has the default certificate
)

// claim is what an Ingress or ApisixTls asks of the TLS of a host.
type claim struct {
	rank rank
	// server and client are digests of the certificate and of the demand for client certificates.
	server, client string
	// implied says that the object lists only a wildcard that covers the host.
	implied bool
}

func (c claim) demands() bool { return c.rank == verified || c.rank == unverified }

// certificate is a claim with its content, which is nil for an unverified one.
type certificate struct {
	claim
	ssl *musterv1.Ssl
}

// placeholder is in the certificate that package convert uses as the default. certify replaces it, so
// that a renewal converts nothing again.
const placeholder = "default"

func placeholderCertificate() *musterv1.Ssl {
	return &musterv1.Ssl{Cert: placeholder, Key: placeholder}
}

func certificateOf(s *musterv1.Ssl) certificate {
	c := certificate{claim{rank: valid, server: digest(24, s.Cert, s.Key, s.SslProtocols)}, s}
	switch {
	case s.Client != nil:
		c.rank, c.client = verified, digest(24, s.Client.Ca, s.Client.GetDepth())
	case s.Cert == placeholder:
		c.rank = defaulted
	case sslProblem(s) != "":
		c.rank = broken
	}
	return c
}

// sslProblem says why servers would refuse a certificate and its key.
func sslProblem(s *musterv1.Ssl) string {
	trial := &musterv1.Ssl{Id: "trial", Type: "listener", Cert: s.Cert, Key: s.Key}
	if problems, _ := resource.Validate(sslResource(trial)).Warnings(); len(problems) > 0 {
		return problems[0].Message
	}
	return ""
}

// claim states the claims of an object, one for each host.
func (t *translator) claim(u *unit, ssls []*musterv1.Ssl, unverifiedHosts []string) {
	add := func(host string, c certificate) {
		if known, found := u.certificates[strings.ToLower(host)]; !found || c.rank < known.rank {
			u.certificates[strings.ToLower(host)] = c
		}
	}
	for _, s := range ssls {
		c := certificateOf(s)
		for _, host := range s.Snis {
			add(host, c)
		}
	}
	for _, host := range unverifiedHosts {
		add(host, certificate{claim: claim{rank: unverified}})
	}
	// The hosts of its rules keep its wildcard certificate if another object has the wildcard.
	for _, host := range u.hosts {
		if c, found := u.certificates[wildcardAbove(host)]; found && !c.demands() && u.certificates[host].rank == unclaimed {
			c.implied = true
			add(host, c)
		}
	}
	for host, c := range u.certificates {
		t.state(Key{claims, u.Namespace, host}, c.claim)
		if !c.demands() { // only the host's own namespace can demand client certificates
			t.state(Key{Kind: claims, Name: host}, c.claim)
		}
	}
}

// wildcardAbove returns the closest wildcard that covers a name, empty if there is none.
func wildcardAbove(name string) string {
	if _, domain, found := strings.Cut(strings.TrimPrefix(name, "*."), "."); found {
		return "*." + domain
	}
	return ""
}

// served is the claim that holds for a host.
type served struct {
	claim
	origin
	// host is the name that was claimed: the host itself, or a wildcard above it.
	host string
}

// served returns the claim that holds for a host. Its rank is unclaimed if there is none.
func (t *translator) served(host string) served {
	if host == "" {
		return served{}
	}
	above := t.served(wildcardAbove(host))
	owner, named := t.owner(host)
	first, used := t.firstUser(host)
	// A younger demand of another namespace does not lock the host's clients out.
	exempt := above.demands() && used && first.Namespace != above.Namespace && first.compare(above.origin) < 0
	yields := first.Namespace != owner.Namespace && (exempt || !above.demands()) // to a route of the Gateway API
	var facts []fact
	if named {
		facts = t.stated(Key{claims, owner.Namespace, host})
	}
	if !above.demands() { // else a claim of another namespace would lift the demand
		facts = slices.Concat(facts, t.stated(Key{Kind: claims, Name: host}))
	}
	var best served
	for _, f := range facts {
		if c := f.value.(claim); (best.rank == unclaimed || c.rank < best.rank) && (!yields || !c.demands()) {
			best = served{c, f.origin, host}
		}
	}
	betterAbove := best.rank == defaulted && above.rank <= valid
	impliedDemand := best.implied && above.demands()
	yieldsInNamespace := best.Namespace == above.Namespace && (betterAbove || impliedDemand)
	sameAsAbove := best.implied && best.server == above.server && !above.demands()
	inherits := best.rank == unclaimed || yieldsInNamespace || sameAsAbove
	switch {
	case inherits && exempt:
		return served{claim{rank: defaulted}, first, host}
	case inherits:
		return above
	}
	return best
}

// demanded returns the demand for client certificates that would hold for a host if a namespace were the
// only one. Its rank is unclaimed if there is none.
func (t *translator) demanded(namespace, host string) served {
	for name := host; name != ""; name = wildcardAbove(name) {
		facts := t.stated(Key{claims, namespace, name})
		for _, r := range []rank{verified, unverified} {
			if at := slices.IndexFunc(facts, func(f fact) bool { return f.value.(claim).rank == r }); at >= 0 {
				return served{facts[at].value.(claim), facts[at].origin, name}
			}
		}
		if slices.ContainsFunc(facts, func(f fact) bool { c := f.value.(claim); return !c.implied && c.rank != defaulted }) {
			break // it has a certificate of its own
		}
	}
	return served{}
}

// certify serves the certificates of an object for the hosts at which its claims hold.
func (t *translator) certify(u *unit) {
	u.conflicts = nil
	hosts := slices.AppendSeq(slices.Clone(u.hosts), maps.Keys(u.certificates))
	slices.Sort(hosts)
	for _, host := range slices.Compact(hosts) {
		own, s := u.certificates[host], t.served(host)
		switch {
		case s.origin == t.origin && s.host == host:
			t.putCertificate(u, s, cmp.Or(own.ssl, placeholderCertificate()))
		case s.rank == unclaimed: // the default certificate serves it
		case own.rank != unclaimed && own.rank != defaulted && (own.server != s.server || own.client != s.client) && s.origin != t.origin:
			u.conflicts = append(u.conflicts, host+" is served with the TLS settings of "+s.String())
		}
		foreignDemand := own.rank == verified && own.client != s.client && s.Namespace != u.Namespace
		if own.demands() && (s.rank != verified || foreignDemand) {
			t.state(Key{Kind: unmetDemands, Namespace: u.Namespace}, host)
			if owner, named := t.firstUser(host); named && owner.Namespace != u.Namespace {
				u.conflicts = append(u.conflicts, "client certificates are not required for "+host+" as written: the host belongs to "+owner.String()+", which is older")
			}
		}
	}
}

// hostID is the id of an object that exists once for a host, whichever object it is made for.
func hostID(part, host string) string {
	plain := strings.Map(func(r rune) rune {
		if (r >= 'a' && r <= 'z') || (r >= '0' && r <= '9') || r == '.' || r == '-' {
			return r
		}
		return '_'
	}, host)
	return part + "--" + plain[:min(len(plain), 200)] + "-" + digest(12, host)
}

// putCertificate serves a claim. Each host has an ssl of its own, so that a refused one affects no other.
func (t *translator) putCertificate(u *unit, s served, given *musterv1.Ssl) {
	if s.rank == unverified {
		return
	}
	ssl := proto.CloneOf(given)
	if ssl.Cert == placeholder {
		pair, problem := t.defaultCertificate()
		if problem != "" {
			u.conflicts = append(u.conflicts, s.host+" does not get the default certificate: "+problem)
		}
		if pair = cmp.Or(pair, t.options.FallbackCertificate); pair == nil {
			if s.demands() {
				t.state(Key{Kind: unmetDemands, Namespace: u.Namespace}, s.host)
			}
			return
		}
		ssl.Cert, ssl.Key = pair.Cert, pair.Key
	}
	ssl.Id, ssl.Snis = hostID("tls", s.host), []string{s.host}
	t.put(u.Key(), sslResource(ssl))
	if s.demands() {
		t.state(Key{Kind: metDemands}, s.host)
	}
	// Requests that no route of the host takes must not reach those of a wildcard without its client certificates.
	if above := t.served(wildcardAbove(s.host)); above.demands() && above.Namespace != s.Namespace && (above.client != s.client || !s.demands()) {
		t.put(u.Key(), routeResource(&musterv1.Route{
			Id: hostID("unmatched", s.host), Hosts: []string{s.host}, Uris: []string{"/*"}, Priority: new(int32(math.MinInt32)),
			ListenerIds: []string{"http", "https"}, Plugins: answer(http.StatusNotFound),
		}))
		t.putIngressListeners()
	}
}

// defaultCertificate returns the configured one, or nil and why it cannot be used.
func (t *translator) defaultCertificate() (_ *musterv1.Ssl, problem string) {
	name := t.options.DefaultCertificate
	if name == (Key{}) {
		return nil, ""
	}
	secret := body[corev1.Secret](t.get(name))
	if secret == nil {
		return nil, name.String() + " does not exist"
	}
	s := &musterv1.Ssl{Cert: string(secret.Data[corev1.TLSCertKey]), Key: string(secret.Data[corev1.TLSPrivateKeyKey])}
	if problem := sslProblem(s); problem != "" {
		return nil, name.String() + ": " + problem
	}
	return s, ""
}

// serveDefaultCertificate serves the configured default certificate for all names without another.
func (t *translator) serveDefaultCertificate() {
	if s, _ := t.defaultCertificate(); s != nil {
		s.Id, s.Snis = "default", []string{"*"}
		t.put(Key{}, sslResource(s))
	}
}
