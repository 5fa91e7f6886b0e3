package plugin

import (
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// logFormatSchema is that of `log_format`, which all of API7's loggers share.
const logFormatSchema = `{"type": "object", "additionalProperties": {"type": "string", "maxLength": 1024},
	"description": "The fields of a log line. A value is a string, or a $ and [a variable](variables.md). The default is the fields of the access log."}`

// LogFormat translates a checked `log_format` into formats of Envoy, by field. As in API7 the
// ids of route and service are always there.
func LogFormat(format map[string]string) map[string]string {
	out := map[string]string{"route_id": wire.FormatRouteID, "service_id": wire.FormatServiceID}
	for name, value := range format {
		out[name], _ = logValue(value)
	}
	return out
}

// checkLogFormat finds variables that muster does not have.
func checkLogFormat(format *structpb.Struct) resource.Problems {
	var problems resource.Problems
	for _, name := range sortedKeys(format.GetFields()) {
		value := format.GetFields()[name].GetStringValue()
		if _, ok := logValue(value); !ok {
			problems = append(problems, unknownVariable(below("log_format", name), strings.TrimPrefix(value, "$")))
		}
	}
	return problems
}

func unknownVariable(path, variable string) resource.Problem {
	p := resource.Problem{Path: path, Code: resource.CodeUnsupported, Message: "there is no variable " + variable, Hint: "known variables are " + catalog.VariablesIn(catalog.InLogFiles)}
	if variable == "request_body" || variable == "resp_body" {
		p.Message, p.Hint = "Envoy does not log bodies", "remove it"
	}
	return p
}

// logValue translates a value of a log format, which is a variable or a text.
func logValue(value string) (format string, known bool) {
	variable, is := strings.CutPrefix(value, "$")
	if !is {
		return strings.ReplaceAll(value, "%", "%%"), true
	}
	return logVariable(variable)
}

func logVariable(name string) (format string, known bool) {
	v := catalog.VariableNamed(name)
	return v.LogFormat(), v.UsableIn(catalog.InLogFiles)
}
