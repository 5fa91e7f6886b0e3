package level

// These change what a group at the level does with configurations that lower levels accept:
const (
	// UpstreamHostFirst: An upstream's `pass_host: rewrite` or `node` takes precedence over the `host` of `proxy-rewrite`.
	UpstreamHostFirst Feature = 5
	// HashFallback: `chash` hashes the client's address if a request lacks the key. Below the level, such a request goes to any node.
	HashFallback Feature = 5
	// DecodedRewrites: A character in `regex_uri` also matches its percent-escape, such as `%40` for `@`.
	DecodedRewrites Feature = 5
	// DashedResponseHeaders: Plugins read `_` in the name of a response header as `-`.
	DashedResponseHeaders Feature = 5
	// LiteralCORS: `cors` sends `*` where its configuration has `*`, instead of what the browser asked for. A page then cannot send
	// cookies, even if the upstream allows credentials; list the origins instead.
	LiteralCORS Feature = 5
	// SchemaDefaults: `request-validation` writes the `default` of a missing property into a JSON body.
	SchemaDefaults Feature = 5
)

// A group at the level also gets these:
const (
	// ComputedRewrites: `proxy-rewrite` can have a query in `uri` and `regex_uri`, variables in `uri`, and groups such as `$1` in headers.
	ComputedRewrites Feature = 5
	// OptionalUpstreams: A route needs no upstream if its `fault-injection` aborts, or if a plugin that responds has a `_meta.filter`.
	OptionalUpstreams Feature = 5
)
