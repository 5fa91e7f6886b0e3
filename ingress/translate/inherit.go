package translate

import (
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// inheritsNote marks the Services that follow the labels and annotations of the data planes' Service. Older ones do not:
// a cloud may replace their load balancer when an annotation changes.
const inheritsNote = "muster/inherits"

var (
	// toolKey matches the labels and annotations with which tools find and manage their own objects.
	toolKey = regexp.MustCompile(`^(muster|(.+\.)?(helm\.sh|argoproj\.io|fluxcd\.io|cattle\.io|k14s\.io)|(app|kubectl|applyset)\.kubernetes\.io)/`)
	// singleKey matches the annotations that name one address, DNS name or load balancer, unless sharedKey does too.
	singleKey = regexp.MustCompile(`(?i)(hostname|/target|/set-identifier|eip-allocations|allow-shared-ip|sharing-key|lbid|[-./](ids?|ips|ipv[46]|ip(v[46])?-address(es)?)|` +
		`(load-?balancer|[./]elb|hetzner\.cloud)[-./]?(name|label|address|ips?)|(pip|pls|dns-label)-name)$`)
	sharedKey = regexp.MustCompile(`(?i)(subnet|network|vpc|vswitch|zone|project|cert(ificate)?|group|acl|firewall)s?[-.]ids?$|(disable|use)-[a-z0-9-]+$`)
	// statusKey matches the annotations in which a cloud records what it has made for a Service.
	statusKey = regexp.MustCompile(`(-status|/ip-allocated-from-pool|^service\.kubernetes\.io/(backend-service|healthcheck|firewall-rule.*|.*forwarding-rule.*))$`)

	// internalWord and publicWord match what clouds call the two kinds of load balancers.
	internalWord = regexp.MustCompile(`(?i)internal|intranet|private`)
	publicWord   = regexp.MustCompile(`(?i)^(internet|internet-facing|public)$`)
)

// inheritable returns the labels or annotations of the data planes' Service that hold for other Services too.
func inheritable(of map[string]string) map[string]string {
	all := map[string]string{}
	for key, value := range of {
		if !toolKey.MatchString(key) && (!singleKey.MatchString(key) || sharedKey.MatchString(key)) && !statusKey.MatchString(key) {
			all[key] = value
		}
	}
	return all
}

func asksForInternal(key, value string) bool {
	return internalWord.MatchString(key+" "+value) && !strings.EqualFold(value, "false")
}

func asksForPublic(key, value string) bool {
	return publicWord.MatchString(value) || (internalWord.MatchString(key) && strings.EqualFold(value, "false"))
}

// isWithin reports whether each CIDR range of a list lies in one of another list.
func isWithin(ranges, outer string) bool {
	for text := range strings.SplitSeq(ranges, ",") {
		inner, _ := netip.ParsePrefix(strings.TrimSpace(text)) // no range contains an invalid one
		contains := func(text string) bool {
			p, _ := netip.ParsePrefix(strings.TrimSpace(text))
			return p.Contains(inner.Addr()) && p.Bits() <= inner.Bits()
		}
		if !slices.ContainsFunc(strings.Split(outer, ","), contains) {
			return false
		}
	}
	return true
}

// widens reports whether a Gateway's own label or annotation could open its load balancer to more clients than the
// inherited ones do. Clouds have too many to know them all, so any replacement could, unless its values say otherwise.
func widens(key, value string, inherited map[string]string) bool {
	var internal, public bool
	for key, value := range inherited {
		internal, public = internal || asksForInternal(key, value), public || asksForPublic(key, value)
	}
	groups, replaces := inherited[key]
	switch {
	case !replaces: // some load balancers are internal by default
		return (asksForPublic(key, value) && !public) || (internal && strings.EqualFold(value, "external"))
	case value == groups || asksForPublic(key, groups):
		return false
	case key == corev1.AnnotationLoadBalancerSourceRangesKey:
		return !isWithin(value, groups)
	}
	return asksForInternal(key, groups) || !internalWord.MatchString(value)
}

// inherit adds what a Gateway's Service takes from the data planes' to the Gateway's own labels or annotations. It
// returns the keys of the own ones that it has removed or replaced.
func inherit(own, inherited map[string]string) (skipped []string) {
	for _, key := range slices.Sorted(maps.Keys(own)) {
		if widens(key, own[key], inherited) {
			delete(own, key)
			skipped = append(skipped, key)
		}
	}
	for key, value := range inherited {
		if _, given := own[key]; !given {
			own[key] = value
		}
	}
	return skipped
}

// followModel gives a Gateway's Service the labels and annotations of the data planes', which may keep its load
// balancer internal or turn on the PROXY protocol. old is the existing Service, if any.
func (t *translator) followModel(g *gateway, s, model, old *corev1.Service) {
	annotations, report := inheritable(model.Annotations), t.report(g.Object)
	if old != nil && old.Annotations[inheritsNote] == "" && s.Annotations[inheritsNote] == "" {
		maps.DeleteFunc(annotations, func(key, _ string) bool { return s.Annotations[key] != "" })
		if len(annotations) > 0 && s.Spec.Type == corev1.ServiceTypeLoadBalancer {
			report.warn("its Service " + s.Namespace + "/" + s.Name + " lacks these annotations of " + t.options.Service.String() +
				", so its load balancer may be public: " + strings.Join(slices.Sorted(maps.Keys(annotations)), ", ") +
				"; add " + inheritsNote + ": \"true\" to infrastructure.annotations, which may change its address")
		}
		return
	}
	for _, key := range slices.Concat(inherit(s.Annotations, annotations), inherit(s.Labels, inheritable(model.Labels))) {
		report.warn(key + " of its infrastructure is skipped: its load balancer could admit more clients than that of " + t.options.Service.String())
	}
	s.Annotations[inheritsNote] = "true"
}
