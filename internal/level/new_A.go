package level

const (
	// APISIXIngressPaths: `muster ingress` matches the paths of [Ingresses for APISIX](kubernetes.md#ingresses-for-apisix) as
	// APISIX's controller does. Below this level an `ImplementationSpecific` path is a prefix, and gets an Event.
	APISIXIngressPaths Feature = 5
	// SeparateBackends: `muster ingress` gives each backend of an ApisixRoute an upstream of its own. Below this level backends
	// with equal settings share one, and take over each other's requests.
	SeparateBackends Feature = 5
	// OrderedKubernetesRoutes: `muster ingress` gives routes with equal paths [priorities in the order of their
	// source](kubernetes.md#route-order). Below this level the one with more conditions comes first.
	OrderedKubernetesRoutes Feature = 5
	// OwnedIngressPaths: An Ingress takes no requests of an older one in another namespace by using the same path with another
	// `pathType`. Below this level it gets an Event.
	OwnedIngressPaths Feature = 5
)
