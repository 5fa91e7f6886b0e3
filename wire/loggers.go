package wire

// How requests reach the loggers that send to stores.
//
// A route switches on the filter LogMetadata, whose script begins with LoggersScript. The route's
// metadata of that name, and the filter_context for global rules, hold an object for each [Instance]:
// the id of its configuration, and how many bytes of the bodies it needs. The script notes the
// request in dynamic metadata, again of that name, which Envoy's access log service sends to the agent.
const (
	LoggersScript                                   = "-- muster/loggers/1\n"
	LoggerID, LoggerRequestBody, LoggerResponseBody = "id", "request_body", "response_body"
	// NotedLoggers is the key of the dynamic metadata with a line `<instance>/<id>` for each logger.
	NotedLoggers = "loggers"
	// ServiceTag is the tag of an entry that names the service.
	ServiceTag = "service"
	// LoggerDefaults is the id under which a logger's plugin_metadata is delivered.
	LoggerDefaults = "metadata"
)
