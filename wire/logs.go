package wire

// What the logs of listeners read of a request.
const (
	// AboutRoute is the part of a route's metadata that logs read.
	AboutRoute = "muster"
	// CountedMetadata and Counted are the request's metadata that has it counted.
	CountedMetadata, Counted = "muster.metrics", "on"
	// AnsweredExpression is a CEL expression that holds if a node answered.
	AnsweredExpression = `response.code_details == 'via_upstream'`
	// RequestedPath is the filter state in which PathFilter keeps the path before it is
	// rewritten, and LoggedPath an operator that gives it, or else the path. None has the
	// query.
	RequestedPath = "muster.path"
	PathFilter    = "requested-path"
	LoggedPath    = `%COALESCE({"operators":[{"command":"FILTER_STATE","param":"` + RequestedPath + `:PLAIN"},{"command":"PATH","param":"NQ"}]})%`
	// LogMetadata is the part of a route's metadata that names the loggers for its requests.
	// LoggedExpression holds for those of one logger, whose name stands in place of %s.
	LogMetadata      = "muster.logs"
	LoggedExpression = `'%s' in xds.route_metadata.filter_metadata['` + LogMetadata + `']`
	// FileLogPrefix begins the names of loggers that write to a file, whose name follows. They
	// write to stdout where the data plane has no directory for logs.
	FileLogPrefix = "file/"
	// LogFileField has the name of that file in the lines of an Envoy with MetadataLogsThroughAgent.
	LogFileField = "muster.file"
)

// Formats of nginx's variables that no operator of Envoy gives alone. The embedded gateway knows
// them by their text. A key that is missing makes an expression fail, and the value null.
const (
	FormatHost        = `%CEL(re.capture(request.headers['x-forwarded-host'], '(.*?)(?::[0-9]*)?'))%`
	FormatArgs        = `%CEL(request.query == '' ? request.headers['-'] : request.query)%`
	FormatURI         = LoggedPath + `%CEL(request.query == '' ? '' : '?')%%CEL(request.query)%`
	FormatRequest     = `%REQ(:METHOD)% ` + FormatURI + ` %PROTOCOL%`
	FormatSeconds     = `%CEL(double(request.duration.getSeconds()) + double(request.duration.getMilliseconds()) / 1000.0)%`
	FormatNodeSeconds = `%CEL(double(response.backend_latency.getSeconds()) + double(response.backend_latency.getMilliseconds()) / 1000.0)%`
	FormatNodeStatus  = `%CEL(` + AnsweredExpression + ` ? response.code : request.headers['-'])%`
	FormatLocalTime   = `%START_TIME(%d/%b/%Y:%H:%M:%S +0000)%`
	FormatISOTime     = `%START_TIME(%Y-%m-%dT%H:%M:%S+00:00)%`
	FormatUnixTime    = `%START_TIME(%s.%3f)%`
	FormatRouteID     = `%COALESCE({"operators":[{"command":"METADATA","param":"ROUTE:` + LogMetadata + `:route_id"},{"command":"ROUTE_NAME"}]})%`
	FormatServiceID   = `%COALESCE({"operators":[{"command":"METADATA","param":"ROUTE:` + LogMetadata + `:service_id"},{"command":"METADATA","param":"ROUTE:` + AboutRoute + `:service"}]})%`
)
