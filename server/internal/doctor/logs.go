package doctor

import (
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

func isLogBuffer(d *musterv1.FailingDependency) bool {
	return d.GetKind() == wire.FailingLog && d.GetAddress() == wire.EnvoyLogBuffer
}

func logBufferRemedy() remedy {
	return remedy{action: "Check the log files that Envoy's own arguments name. More memory or data planes do not help."}
}

// logProblem describes a failing destination of a data plane's log.
func logProblem(group string, d *musterv1.FailingDependency) problem {
	if isLogBuffer(d) {
		return problem{warning, group, "cannot write Envoy's logs, which fill its memory", logBufferRemedy()}
	}
	return problem{warning, group, "cannot write all log lines to " + d.GetAddress(), remedy{
		action:    "Check the log's reader or disk; muster dp status -g " + group + " has the cause. Traffic is not affected.",
		inConsole: "Check the log's reader or disk; the data plane's page has the cause. Traffic is not affected.",
	}}
}
