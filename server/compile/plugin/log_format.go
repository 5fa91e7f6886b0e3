package plugin

import (
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// logFormatSchema is that of `log_format`, which all of API7's loggers share.
const logFormatSchema = `{"type": "object", "additionalProperties": {"type": "string", "maxLength": 1024},
	"description": "The fields of a log line. A value is a string, or a $ and [a variable](logs.md#variables). The default is the fields of the access log."}`

// logVariables are the variables of a log format, as Envoy's formats. Those that end in an
// underscore are followed by a name, which stands in place of the *.
var logVariables = map[string]string{
	"arg_":                   "%QUERY_PARAM(*)%",
	"args":                   wire.FormatArgs,
	"balancer_ip":            "%UPSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%",
	"body_bytes_sent":        "%BYTES_SENT%",
	"bytes_sent":             "%BYTES_SENT%",
	"consumer_name":          "%REQ(X-CONSUMER-USERNAME)%",
	"host":                   wire.FormatHost,
	"hostname":               "%HOSTNAME%",
	"http_":                  "%REQ(*)%",
	"http_host":              "%REQ(X-FORWARDED-HOST?:AUTHORITY)%",
	"method":                 "%REQ(:METHOD)%",
	"msec":                   wire.FormatUnixTime,
	"query_string":           wire.FormatArgs,
	"remote_addr":            "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%",
	"request":                wire.FormatRequest,
	"request_id":             "%REQ(X-REQUEST-ID)%",
	"request_length":         "%BYTES_RECEIVED%",
	"request_method":         "%REQ(:METHOD)%",
	"request_time":           wire.FormatSeconds,
	"request_uri":            wire.FormatURI,
	"route_id":               wire.FormatRouteID,
	"route_name":             "%ROUTE_NAME%",
	"scheme":                 "%REQ(:SCHEME)%",
	"sent_http_":             "%RESP(*)%",
	"server_addr":            "%DOWNSTREAM_LOCAL_ADDRESS_WITHOUT_PORT%",
	"server_port":            "%DOWNSTREAM_LOCAL_PORT%",
	"server_protocol":        "%PROTOCOL%",
	"service_id":             wire.FormatServiceID,
	"service_name":           "%METADATA(ROUTE:" + wire.AboutRoute + ":service)%",
	"status":                 "%RESPONSE_CODE%",
	"time_iso8601":           wire.FormatISOTime,
	"time_local":             wire.FormatLocalTime,
	"upstream_addr":          "%UPSTREAM_HOST%",
	"upstream_response_time": wire.FormatNodeSeconds,
	"upstream_status":        wire.FormatNodeStatus,
	"uri":                    wire.LoggedPath,
}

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
	p := resource.Problem{Path: path, Code: resource.CodeUnsupported, Message: "there is no variable " + variable, Hint: "known variables are " + strings.Join(knownVariables(), ", ")}
	if variable == "request_body" || variable == "resp_body" {
		p.Message, p.Hint = "Envoy does not log bodies", "remove it"
	}
	return p
}

func knownVariables() []string {
	names := slices.Sorted(maps.Keys(logVariables))
	for i, name := range names {
		if strings.HasSuffix(name, "_") {
			names[i] += "NAME"
		}
	}
	return names
}

// logValue translates a value of a log format, which is a variable or a text.
func logValue(value string) (format string, known bool) {
	variable, is := strings.CutPrefix(value, "$")
	if !is {
		return strings.ReplaceAll(value, "%", "%%"), true
	}
	return logVariable(variable)
}

func logVariable(variable string) (format string, known bool) {
	if format, known = logVariables[variable]; known && !strings.HasSuffix(variable, "_") {
		return format, true
	}
	for _, prefix := range []string{"arg_", "http_", "sent_http_"} {
		name, is := strings.CutPrefix(variable, prefix)
		if !is || !plainName.MatchString(name) {
			continue
		}
		if prefix != "arg_" {
			name = strings.ReplaceAll(name, "_", "-")
		}
		return strings.Replace(logVariables[prefix], "*", name, 1), true
	}
	return "", false
}
