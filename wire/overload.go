package wire

// A data plane that sheds load reports a failing dependency of one of these kinds. The address is what it lacks, such as
// memory or connections, and the cause says what to do.
const (
	OverloadedEnvoy   = "envoy"
	OverloadedGateway = "gateway"
)

// FailingLog is the kind of a failing dependency whose address is the destination of a log. The address EnvoyLogBuffer
// stands for the logs that an Envoy writes itself, which fill its memory.
const (
	FailingLog     = "log"   // a kind
	EnvoyLogBuffer = "envoy" // an address
)

// IsOverload reports whether a failing dependency of a kind stands for the data plane's own overload.
func IsOverload(kind string) bool { return kind == OverloadedEnvoy || kind == OverloadedGateway }
