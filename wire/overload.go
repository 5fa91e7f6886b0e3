package wire

// A data plane that sheds load reports a failing dependency of one of these kinds. The address is what it lacks, such as
// memory or connections, and the cause says what to do.
const (
	OverloadedEnvoy   = "envoy"
	OverloadedGateway = "gateway"
)

// IsOverload reports whether a failing dependency of a kind stands for the data plane's own overload.
func IsOverload(kind string) bool { return kind == OverloadedEnvoy || kind == OverloadedGateway }
