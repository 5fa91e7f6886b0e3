package wire

// This file is the contract of the group setting keep_escaped_slashes. A reading of a path is
// what an upstream makes of it by decoding escaped slashes, by merging repeated ones, or by both.

const (
	// SlashesFilter runs SlashesScript for requests with SlashesHeader. It is also the part of a route's metadata with GuardsKey.
	SlashesFilter = "slashes"
	// SlashesScript routes each reading of a path, and responds with 400 unless all have the GuardsKey of the path itself.
	SlashesScript = "-- muster/slashes/1\n"
	// GuardsKey is equal for routes that admit the same requests. A route without it takes no path that has readings.
	GuardsKey = "guards"
	// NormalizingMark begins the GuardsKey of a route whose rewrite needs the normalized path. It takes no path that has readings.
	NormalizingMark = "normalizes:"
	// RootKey is the prefix that the route replaces by a single slash, if it does.
	RootKey = "root"
	// FiltersKey is equal for routes that enable the same filters. Envoy creates those of a request's first route, so it can
	// move the request only to such a route.
	FiltersKey = "filters"

	// SlashesExpression gives a text if the path has readings, or a dot segment that Envoy has not resolved. A literal %
	// would end the format.
	SlashesExpression = `request.url_path.matches(r'` + SlashesPattern + `') ? '1' : ''`
	SlashesPattern    = `//|\x25(?:2[Ff]|5[Cc])|/\.\.?\x253[Bb]`

	// SlashesHeader holds the result of SlashesExpression until the script has admitted the request.
	SlashesHeader = PrivateHeaderPrefix + "slashes"
	// NormalPathHeader holds the last reading, without the query: the path that a group without the setting would see.
	NormalPathHeader = PrivateHeaderPrefix + "normal-path"
)

// ReadingHeaders returns the headers in which SlashesScript leaves the different readings, with the query, for guards that
// judge the path themselves. A path with fewer readings lacks the last ones.
func ReadingHeaders() [3]string {
	const prefix = PrivateHeaderPrefix + "reading-"
	return [...]string{prefix + "1", prefix + "2", prefix + "3"}
}
