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
	// singleKey matches the annotations that name one address, DNS name or load balancer.
	singleKey = regexp.MustCompile(`(?i)(hostname|/target|/set-identifier|eip-allocations|ip(v[46])?-addresses|[-/]ips|allow-shared-ip|sharing-key|` +
		`(load-?balancer|[./]elb|hetzner\.cloud)[-./]?(id|name|address|ips?|ipv[46])|(pip|pls|dns-label)-name(-ipv6)?)$`)
	// statusKey matches the annotations in which a cloud records what it has made for a Service.
	statusKey = regexp.MustCompile(`(-status|/ip-allocated-from-pool|^service\.kubernetes\.io/(backend-service|healthcheck|firewall-rule.*|.*forwarding-rule.*))$`)

	// internalWord and publicWord match what clouds call the two kinds of load balancers.
	internalWord = regexp.MustCompile(`(?i)internal|intranet|private`)
	publicWord   = regexp.MustCompile(`(?i)^(external|internet|internet-facing|public)$`)
)

// inheritable returns the labels or annotations of the data planes' Service that hold for other Services too.
func inheritable(of map[string]string) map[string]string {
	all := map[string]string{}
	for key, value := range of {
		if !toolKey.MatchString(key) && !singleKey.MatchString(key) && !statusKey.MatchString(key) {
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

// inherit adds what a Gateway's Service takes from the data planes' to the Gateway's own labels or annotations. The own ones
// take precedence, unless they would open the load balancer to more clients: then their keys are returned.
func inherit(own, inherited map[string]string) (skipped []string) {
	internal := false
	for key, value := range inherited {
		internal = internal || asksForInternal(key, value)
	}
	for _, key := range slices.Sorted(maps.Keys(own)) {
		value, groups := own[key], inherited[key]
		replacesInternal := groups != "" && asksForInternal(key, groups)
		widens := key == corev1.AnnotationLoadBalancerSourceRangesKey && groups != "" && !isWithin(value, groups)
		if value != groups && (replacesInternal || widens || (internal && asksForPublic(key, value))) {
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
		report.warn(key + " of its infrastructure is skipped: its load balancer would admit more clients than that of " + t.options.Service.String())
	}
	s.Annotations[inheritsNote] = "true"
}
