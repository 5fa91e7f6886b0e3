package level

// The constants below are the table of features. Their comments are Markdown for users: `make generate` copies them to
// docs/reference/levels.md and to descriptions.go, from which the preview of a raise prints them. A paragraph "Remedy:" says
// what to do before the raise. Kinds, fields and plugins need no feature: the files N.txt list them.

// These change what stored objects do. The preview of a raise names the objects:
const (
	// SingleGlobalAuth: No group has `key-auth` in one global rule and `basic-auth` in another, because the raise is refused. Below the level
	// a stored pair is served, and only one of the two is enforced.
	//
	// Remedy: Remove one. To accept either credential, use `multi-auth` on services or routes.
	SingleGlobalAuth = level7 | Feature(Checked) | iota
	// OwnersRulesFirst: Where the [global rules](../traffic/global-rules.md) of two writers set one header, or the message of local limits, an
	// owner's value holds. Below the level, the order of the plugins and of the rules' ids decides.
	//
	// Remedy: Remove the setting that gives way, or use another header.
	OwnersRulesFirst
	// BodyFilterParts: [`body_filter`](lua.md#response-bodies) gets a body in parts as they arrive, and then an empty last part, as in nginx. Below the level
	// it gets the whole body in one call, unless that is a stream of server-sent events.
	//
	// Remedy: Have code that needs the whole body, such as a mask, call `core.response.hold_body_chunk`. Otherwise it misses text that is split between two parts.
	BodyFilterParts
	// FilteredEmptyBodies: `body_filter` also runs for an empty body, as in nginx, and can fill it.
	//
	// Remedy: Check that the code can take an empty text, such as the body of a redirect.
	FilteredEmptyBodies
	// LuaCaches: [`core.lrucache`](lua.md#caches) keeps plain data between requests, until its `ttl` ends. Below the level it forgets everything after each request.
	//
	// Remedy: Check that each key names all that its value depends on, and that the `ttl` is short enough.
	LuaCaches
	// LargeBodies: Plugins and code that read a request's body follow `client-control` or `max_req_body_size` above 1 MiB. Below the level, a larger body gets 413.
	//
	// Remedy: Lower the limit to 1 MiB, or check that the data planes have the memory for such bodies.
	LargeBodies
	// MoreLuaAPI: [Lua code](lua.md) gets `ctx.jwt_auth_payload`, `ctx.curr_req_matched`, its route's labels, and in `ngx.var.uri` the path that `proxy-rewrite` has set.
	// All data planes have `resty.cookie`, `resty.jit-uuid`, `jwt:sign`, `core.utils.resolve_var` and the `connect` of `resty.http`.
	//
	// Remedy: Read `ctx.var.uri` where the client's path is meant.
	MoreLuaAPI
	// EmptyServices: An upstream loses its nodes when a healthy registry [lists no instance](../traffic/discovery.md#when-the-last-instance-leaves): at once
	// with Consul, and after three polls with the others. Below the level they stay for 5 minutes, also if another service gets their addresses.
	//
	// Remedy: No setting keeps this. Register a new instance before the last one is deregistered.
	EmptyServices
	// EurekaStatus: Only its `status` says whether an instance in Eureka gets requests. Below the level, one whose `overriddenStatus` is `UP` also
	// gets them while it is `DOWN` or `STARTING`.
	//
	// Remedy: No setting keeps this. Check that the instances that serve have the status `UP`.
	EurekaStatus
	// ConfiguredLogoutPages: A logout of `openid-connect` sends `post_logout_redirect_uri` to the provider only if it is set, as APISIX does. Below
	// the level it sends `/` of the request's host, and a provider at which that is not registered refuses the logout.
	//
	// Remedy: If users should still return to `/`, set `post_logout_redirect_uri` to that URL.
	ConfiguredLogoutPages
	// SharedManagers: On Envoy 1.40, all `ssl` objects of a listener [share a connection manager](limits.md#many-certificates), also those
	// with a client CA and those of other listeners than `https`. The raise drains their connections, and each local rate limit gets one
	// counter for the listener instead of one for each `ssl`.
	//
	// Remedy: Raise the limits that clients of several `ssl` objects use together, or pass Envoy `--separate-ssls`.
	SharedManagers
	// KeptAuthorization: After a login with `openid-connect` the upstream gets the client's own `Authorization`, as from APISIX, unless
	// the access token goes there. Below the level, the header is removed.
	//
	// Remedy: If the upstream trusts that header, set `access_token_in_authorization_header` and keep `set_access_token_header`, or remove the header with `proxy-rewrite`.
	KeptAuthorization = level6 | Feature(Checked) | iota
	// StandardUserinfo: `openid-connect` writes `X-Userinfo` and `X-ID-Token` in standard base64, as APISIX does. Below the level, they are
	// in base64url.
	//
	// Remedy: Have the upstream accept both alphabets, or set `set_userinfo_header: false` if it does not read them.
	StandardUserinfo
	// BufferedRequests: `proxy-control` with an explicit `request_buffering: true` holds each body in memory until it is complete. One above the
	// limit of `client-control`, or else above 8 MiB, gets 413. Below the level, bodies are streamed.
	//
	// Remedy: Remove the field to keep streaming, or set `max_body_size` of `client-control` for larger bodies.
	BufferedRequests
	// ClosedConsumerLimits: An Envoy that reaches no agent responds with 503 to a consumer that has a [shared limit](../traffic/rate-limits.md), or
	// whose consumer group has one. Below the level it does not enforce the limit.
	//
	// Remedy: Give each Envoy an agent, or set `allow_degradation: true` in the limit.
	ClosedConsumerLimits
	// FixedWindows: The embedded gateway counts a local `limit-count` in [fixed windows](../traffic/rate-limits.md#policy-local). Below the level
	// it uses a token bucket, as Envoy does, which admits up to twice `count` in a client's first window.
	//
	// Remedy: No setting keeps the token bucket. Raise `count` if clients rely on the extra requests, or use `limit-req`.
	FixedWindows
	// RefusedBypasses: A change is rejected if it lets a route take requests from one with the
	// [same path and priority](../change/files.md#routes-with-the-same-path) whose guard it lacks. Stored routes are served as before.
	//
	// Remedy: Give the route that gets the requests a higher `priority` if it is meant to lack the guard, and otherwise the guard.
	RefusedBypasses = level5 | Feature(Checked) | iota
	// StrictKeys: `key-auth` responds with 401 to an empty header beside a key in the query, and to a query parameter that is repeated or
	// has an unescaped `+`.
	//
	// Remedy: No setting keeps these requests. Have clients send the key in the header, or write `+` as `%2B`.
	StrictKeys
	// APISIXChallenges: `key-auth` sends `WWW-Authenticate` without a `realm` too, `multi-auth` sends that of its last plugin, and a 401 of the upstream or
	// of another plugin gets none.
	//
	// Remedy: List `basic-auth` last in `multi-auth` if browsers are to ask for a password. No setting keeps the other headers.
	APISIXChallenges
	// TokenChecks: `openid-connect` enforces the timeouts of a `session`, and `token_signing_alg_values_expected` with `use_jwks`.
	// Below the level, new objects cannot have them, and stored ones are served without.
	//
	// Remedy: Remove the field.
	TokenChecks
	// CustomIDs: Upstreams get a consumer's label `custom_id` in `X-Consumer-Custom-ID`. With more than about 8,000 such consumers the raise is refused.
	//
	// Remedy: Rename the label.
	CustomIDs
	// UpstreamHostFirst: An upstream's `pass_host: rewrite` or `node` takes precedence over the `host` of `proxy-rewrite`.
	//
	// Remedy: Set the upstream's `pass_host` to `pass`.
	UpstreamHostFirst
	// HashFallback: `chash` hashes the client's address if a request lacks the key. Below the level, such a request goes to any node.
	//
	// Remedy: No setting keeps this. Check that one node can take the requests of one address, such as a load balancer's.
	HashFallback
	// DecodedRewrites: A character in `regex_uri` also matches its percent-escape, such as `%40` for `@`.
	//
	// Remedy: No setting keeps this. Check that escaped paths may be rewritten too.
	DecodedRewrites
	// DashedResponseHeaders: Plugins read `_` in the name of a response header as `-`.
	//
	// Remedy: No setting keeps the underscore. Write the name with dashes, and have clients read that header.
	DashedResponseHeaders
	// LiteralCORS: `cors` sends `*` where its configuration has `*`, instead of what the browser asked for. A page then cannot send cookies, even if the
	// upstream allows credentials.
	//
	// Remedy: Write `**` for `*` in `allow_origins`, `allow_methods` and `allow_headers`, where `*` is the default.
	LiteralCORS
	// OverwrittenCORS: `cors` replaces an upstream's own `Access-Control-Allow-Methods`, `-Allow-Headers` and `-Max-Age`. Below the level
	// it adds only those that are missing.
	//
	// Remedy: If the upstream sends these headers, give the plugin the same values, or remove the plugin.
	OverwrittenCORS
	// SchemaDefaults: `request-validation` writes the `default` of a missing property into a JSON body.
	//
	// Remedy: Remove `default` from the schema.
	SchemaDefaults
	// ArrivedHeaders: `http_x_forwarded_for` is the header as it arrived, without the connection's address, and conditions see
	// `http_transfer_encoding`. With `trusted_proxies.header`, upstreams no longer get the proxy's address in X-Forwarded-For.
	//
	// Remedy: No setting keeps this. Use `remote_addr` where the client's address is meant.
	ArrivedHeaders
	// LastCookie: `cookie_NAME` is the last cookie with the name instead of the first, except as the key of `chash`.
	//
	// Remedy: No setting keeps this. It matters only for clients that send the cookie twice.
	LastCookie
	// BareArguments: Conditions read a query parameter without `=` as APISIX does: it equals no string, and a regular expression
	// sees `true`. To `request-validation`, such a field of a form is `true` instead of an empty string.
	//
	// Remedy: No setting keeps this. Have clients write `name=`.
	BareArguments
	// RefusedLineBreaks: A route responds with 400 if a regular expression with `$` would read a query parameter or path that ends
	// in `%0A`. In APISIX `$` matches before that line break.
	//
	// Remedy: Write `\z` for `$`.
	RefusedLineBreaks
	// RefusedBlindConditions: A change is rejected if a condition reads a header that data planes remove before routing, or if the
	// `_meta.filter` of a guard has a number or boolean that never matches in APISIX. Stored routes are served as before.
	//
	// Remedy: Remove the condition, or write the value in quotes.
	RefusedBlindConditions
	// PlainLimitKeys: A local limit by `uri` or `arg_NAME` counts the spellings of a value together, such as `a+b` and `a%20b`.
	//
	// Remedy: No setting keeps this. Raise the limit if such values must not share it.
	PlainLimitKeys
	// LimitShards: A changed local limit of a route or service resets about one in 64 of Envoy's other counters instead of all. After the level is
	// lowered, draining connections get 403 on routes with such a limit.
	//
	// Remedy: No setting keeps this. Local counters start again once when the level changes.
	LimitShards
	// RefusedPlainHTTP: A host whose `ssl` requires [client certificates](../traffic/https.md#client-certificates) responds to plain HTTP with 403, except
	// for ACME challenges and redirects to HTTPS.
	//
	// Remedy: Set `client.allow_plain_http: true`.
	RefusedPlainHTTP
	// ProxylessRouting: [Proxyless gRPC](../traffic/grpc.md) clients follow `traffic-split`, `fault-injection` and `limit-conn`, and get the
	// routes with path parameters or conditions on `uri`.
	//
	// Remedy: Remove the plugin, path or condition from routes that such clients use.
	ProxylessRouting
	// BasicSpellings: `basic-auth` accepts base64 without padding, and a line break after the password.
	//
	// Remedy: No setting keeps this. The password must still be right.
	BasicSpellings
	// SecretDocuments: Servers also read the discovery document of an `openid-connect` whose URL is a secret, and use its endpoints.
	//
	// Remedy: Set the endpoints in the plugin, which take precedence over the document.
	SecretDocuments
	// APISIXOrder: Plugins run in [APISIX's order](../operate/agent-plugins.md#execution-order). A route with both `hmac-auth` and
	// `multi-auth` responds with 503.
	//
	// Remedy: No setting keeps the older order. `muster lint --level 3` warns where it shows.
	APISIXOrder = level4 | Feature(Checked) | iota
	// ClosedConditions: A route responds with 503 if one of its plugins has a condition on a variable that an earlier plugin sets.
	//
	// Remedy: Use another variable, or let the upstream decide.
	ClosedConditions
	// ClosedSecondAuth: A route with `key-auth` beside `basic-auth` or `jwt-auth` responds with 503. Below the level its `key-auth` is not enforced.
	//
	// Remedy: Remove `key-auth`, or use `multi-auth`.
	ClosedSecondAuth
	// ClosedEarlyAnonymous: A route responds with 503 if its `multi-auth` has an `anonymous_consumer` before its last plugin.
	//
	// Remedy: Move `anonymous_consumer` to the last plugin.
	ClosedEarlyAnonymous
	// ClosedRenaming: A route that authenticates or restricts consumers responds with 503 if its `forward-auth` or `opa` takes `X-Consumer-Username` from
	// the service. If a global rule takes that header, the group's revisions are withheld.
	//
	// Remedy: Have the service use another header.
	ClosedRenaming
	// ClosedRewrites: A route responds with 503 if a later plugin decides by a header that a consumer's `proxy-rewrite` changes,
	// and the route or the consumer's group has `proxy-rewrite` too.
	//
	// Remedy: Remove one `proxy-rewrite`.
	ClosedRewrites
	// RefusedForwardedConditions: A change is rejected if a global rule's `real-ip` would make a condition on the connection, such as
	// its scheme, match what a proxy forwards. Stored routes are served as before.
	//
	// Remedy: Replace the rule's `real-ip` with `trusted_proxies` in the group's settings.
	RefusedForwardedConditions
	// MultiAuthOrder: `multi-auth` tries its plugins in the listed order. Below the level, an API key takes precedence.
	//
	// Remedy: List `key-auth` first.
	MultiAuthOrder
	// VerifiedProviders: `ssl_verify` of `openid-connect` defaults to true.
	//
	// Remedy: Set `ssl_verify: false` if data planes do not trust the provider's certificate.
	VerifiedProviders
	// StrictBearer: `openid-connect` rejects an Authorization header with text before `Bearer`.
	//
	// Remedy: No setting keeps these requests. Have clients send only `Bearer TOKEN`.
	StrictBearer
	// EncodedClientSecret: `openid-connect` URL-encodes the client secret for `client_secret_basic`.
	//
	// Remedy: Set `token_endpoint_auth_method: client_secret_post` if the provider does not decode the secret.
	EncodedClientSecret
	// CaseSensitiveReferers: The whitelist of `referer-restriction` is case-sensitive.
	//
	// Remedy: Write the hosts in lower case, as browsers send them.
	CaseSensitiveReferers
	// BlockRuleFlags: A flag such as `(?i)` in a rule of `uri-blocker` also applies to the later rules.
	//
	// Remedy: Limit the flag with `(?i:...)`.
	BlockRuleFlags
	// BlockRuleBoundaries: On paths with a percent-escape, `uri-blocker` ignores a word boundary that `lint` warns of.
	//
	// Remedy: Put `\b` and `\B` directly after a character.
	BlockRuleBoundaries
	// UserAgentCommas: In a User-Agent header with a comma that no space follows, `^` and `$` of a `denylist` also match at commas.
	//
	// Remedy: Name the client in the rule instead of using `^` or `$`.
	UserAgentCommas
	// CORSWildcardAlone: A list of `cors` origins that contains `*` allows only its other origins.
	//
	// Remedy: To allow every origin, write `*` alone, without commas or spaces.
	CORSWildcardAlone
	// UncachedRewrites: A route whose `proxy-rewrite` changes a variable of its `proxy-cache` is not cached.
	//
	// Remedy: Use a variable that `proxy-rewrite` leaves alone.
	UncachedRewrites
	// UncachedLimits: A route with proxy-cache's `cache_strategy: disk` (the default) and a local `limit-count` or `limit-req` is not cached, because hits
	// would skip the limit.
	//
	// Remedy: Set `cache_strategy: memory`, or use a shared limit.
	UncachedLimits
	// SharedTLS: The `ssl` objects of the listener `https` [share a connection manager](limits.md#many-certificates).
	//
	// Remedy: Upgrade Envoys before 1.40 first, run them below an agent of level 5, or pass them `--separate-ssls`.
	SharedTLS
)

// The preview has only a sentence for each of these. From level 5 on, no stored field causes them:
const (
	// MeasuredDenyLists: A rollout [measures](gates.md#what-is-measured) a deny list that only gains entries, like a new guard. Below the level,
	// such a change waits for approval.
	MeasuredDenyLists = level7 | Feature(General) | iota
	// KeptIDTokens: After a login on Envoy, browsers keep the ID token as long as the refresh token, so that a logout after a pause has an
	// `id_token_hint`. The embedded gateway does so at every level.
	//
	// Remedy: A proxy in front of Envoy must accept response headers that are larger by one ID token.
	KeptIDTokens
	// TLSRoutePolicies: `muster ingress` applies a BackendTLSPolicy to a TLSRoute whose listener terminates TLS. Below the level the
	// route's connections to its backends are not encrypted, and it gets an Event.
	//
	// Remedy: If such a route leads to a port without TLS, limit the Service's policy to the other ports with `sectionName`.
	TLSRoutePolicies
	// GuardedMirrors: `muster ingress` skips a `RequestMirror` whose backend has a BackendTLSPolicy, because mirrors cannot follow such a
	// policy. Below the level the copies are sent without encryption. The route gets an Event in both cases.
	//
	// Remedy: If the mirror leads to a port without TLS, limit the Service's policy to the other ports with `sectionName`.
	GuardedMirrors
	// ExplainedLogins: The page of a login that has expired says that logins need HTTPS and cookies.
	ExplainedLogins
	// OwnedHeaders: A write is refused if its plugin changes a header that another [owner's](../operate/owners.md) global rule sets or removes.
	// Stored objects are served as before, and the owner's dry run lists them.
	OwnedHeaders
	// CheckedEnvironment: New or changed Lua code is refused if it compares a variable value with the result of `os.getenv` for a name that `env` lacks. Below the level
	// it gets a warning.
	CheckedEnvironment
	// NilArguments: Lua code fails, as in nginx, if it passes nil for an optional argument where nginx refuses that, as in `ngx.redirect(url, nil)`.
	// `close` of an HTTP client without a connection gives nil.
	NilArguments
	// ExactLuaMatches: In Lua, as in APISIX, `ctx.var.request_uri` has the decoded path, and `$` in `ngx.re` also matches before a final line break.
	//
	// To keep the old results, read `ngx.var.request_uri`, and write `\z` for `$`.
	ExactLuaMatches
	// OuterCompression: Envoy applies `gzip` and `brotli` after the `body_filter` of global rules, as the embedded gateway does at every level. Below the level,
	// that code gets the compressed body. The raise drains Envoy's connections once.
	OuterCompression
	// CustomHeaders: `muster ingress` sends the response headers of the annotation [`custom-headers`](ingress-annotations.md). Below the level
	// it sends none, and the Ingress gets an Event.
	//
	// Remedy: Check the ConfigMaps of the Ingresses with that Event: a header such as `Content-Security-Policy` can stop a page from working.
	CustomHeaders
	// BackendResponseHeaders: `muster ingress` applies a `ResponseHeaderModifier` on a backend of an HTTPRoute or GRPCRoute, as
	// `response_headers` of `traffic-split`. Below the level the rule is served without it, and the route gets an Event.
	BackendResponseHeaders
	// EndedPassthrough: `muster ingress` serves an Ingress with [`ssl-passthrough`](ingress-annotations.md) and `backend-protocol: HTTPS`, and
	// ends the client's TLS at the data plane. Below the level, the host is closed.
	//
	// Remedy: Remove `backend-protocol` from an Ingress that must stay closed, or replace the Ingress by a TLSRoute.
	EndedPassthrough
	// ExternalTargetPorts: An Ingress reaches an ExternalName Service at its `targetPort`, as with ingress-nginx. Below the level it
	// uses `port`, and gets an Event if the two differ.
	//
	// Remedy: Remove `targetPort` from the Services that those Events name, if `port` is right.
	ExternalTargetPorts
	// RouteConnectTimeouts: HTTPRoutes and GRPCRoutes wait 5 seconds for a connection to an endpoint, as Ingresses do. Below the level
	// they wait 60 seconds.
	//
	// Remedy: Set `timeout.connect` in a BackendTrafficPolicy for a backend that needs longer.
	RouteConnectTimeouts
	// DirectKeyShards: Envoy no longer crashes if a credential changes just as a drain ends, in a group whose credentials are in
	// [shards](limits.md#many-credentials). Each connection manager of such a group grows by 34 KB, and the move into shards also drains
	// connections without TLS.
	//
	// Remedy: The raise drains the old listeners, which can still crash. If the group has shards, change no credential until the drain time has passed.
	DirectKeyShards = level6 | Feature(General) | iota
	// EvidenceGates: A step of a rollout passes only on [evidence](gates.md#what-is-measured). It waits for approval if nothing
	// measures a change, such as that of a stream route, if a dependency fails only in the cohort, or if a narrowed route leaves
	// requests behind. A change that compiles to the same configuration no longer waits for traffic.
	//
	// Remedy: Add `quiet=proceed` or a webhook to the plan of a group whose stream routes or guards must change unattended.
	EvidenceGates
	// RepeatedCallbacks: Envoy redirects a browser with a session to `/` if it returns from a login that is over, as the embedded
	// gateway does at every level. Below the level, Envoy shows a link there.
	RepeatedCallbacks
	// GlobalRedirects: A global rule can have `redirect` with `http_to_https`. `muster ingress` then applies that of an ApisixGlobalRule to all
	// requests, and below the level only to the Ingresses and ApisixRoutes of its namespace.
	GlobalRedirects
	// UploadWindows: Envoy lets an HTTP/2 upload advance by 512 KiB in each round trip instead of 64 KiB, as gateways do. It buffers
	// as much for each stream whose node or client is slow.
	//
	// Remedy: Check that the Envoys' `--max-heap` has room for 512 KiB for each slow transfer over HTTP/2.
	UploadWindows
	// APISIXIngressPaths: `muster ingress` matches the paths of [Ingresses for APISIX](kubernetes.md#ingresses-for-apisix) as
	// APISIX's controller does. Below this level an `ImplementationSpecific` path is a prefix, and gets an Event.
	APISIXIngressPaths = level5 | Feature(General) | iota
	// SeparateBackends: `muster ingress` gives each backend of an ApisixRoute an upstream of its own. Below this level backends
	// with equal settings share one, and take over each other's requests.
	SeparateBackends
	// OrderedKubernetesRoutes: `muster ingress` gives routes with equal paths [priorities in the order of their
	// source](kubernetes.md#route-order). Below this level the one with more conditions comes first.
	OrderedKubernetesRoutes
	// OwnedIngressPaths: An Ingress takes no requests of an older one in another namespace by using the same path with another
	// `pathType`. Below this level it gets an Event.
	OwnedIngressPaths
	// WidePriorities: The `priority` of a route has 64 bits instead of 32. `muster ingress` stops clamping larger ones, so routes that
	// tied can change their order.
	WidePriorities
	// AEADCiphers: Gateways use only [Envoy's cipher suites](../traffic/https.md#versions-and-ciphers), with clients and upstreams. Those
	// that have only TLS 1.2 with CBC can no longer connect.
	AEADCiphers
	// RefusedTrace: TRACE requests get 405.
	RefusedTrace
	// SingleAuthorization: Requests with two credentials in Authorization get 400.
	SingleAuthorization
	// HiddenAccelRedirect: X-Accel-Redirect is removed from an upstream's responses.
	HiddenAccelRedirect
	// DefaultCharset: Text responses without a charset get `charset=utf-8`, which takes precedence over a page's `<meta charset>`.
	//
	// Remedy: Set `charset: "off"`, or your pages' encoding, in the group's [settings](objects.md#settings).
	DefaultCharset
	// BindingPlans: During a rollout, a write that the group's plan covers is [refused](../change/rollouts.md#writes-during-a-rollout)
	// instead of reaching all data planes, and the rollout's author can replace the rollout. A credential cannot be replaced
	// together with its staged route.
	BindingPlans
	// RolloutDeadlines: A rollout that outlasts its plan by 24 hours is reverted. New routes do not wait for traffic, unless they
	// can take the requests of others.
	//
	// Remedy: Add `deadline=off` to the plan.
	RolloutDeadlines
	// RolloutBaselines: A timed first step begins by counting requests on the stable side, and each step is judged on its own
	// data planes.
	RolloutBaselines
	// GatedRedirects: A rollout waits for approval if the candidate redirects requests that the stable side serves. Below the level it
	// waits for redirects only where a guard changes.
	GatedRedirects
	// IgnoredNulls: A [patch](apisix-api.md) with `null` for `remote_addr`, `host` or `sni` succeeds with a warning where the object has the
	// list instead, and leaves the list. Below the level it gets 400 if the list has one entry. To remove the list, send `null` for `remote_addrs`,
	// `hosts` or `snis`.
	IgnoredNulls
	// LightRewrites: `regex_uri` and `cors` need fewer regular expressions and header changes, so that Envoy rebuilds their routes faster.
	LightRewrites
	// StoredForms: Objects that are written at the [base URL of APISIX's API](apisix-api.md#reading) read back as they were written. Below
	// the level, `uri` comes back as `uris`, and Terraform never finds its plan empty.
	StoredForms
	// UniqueRevisions: After a restore or recovery, the group's next revision [skips a million numbers](../operate/backup.md#revisions-after-a-restore),
	// so that an expected revision from before it does not match other content.
	UniqueRevisions
	// BoundedTombstones: Once any group has the level, the cluster remembers at most 10,000 last revisions and 10,000 revocations of deleted groups.
	BoundedTombstones
	// InvalidEscapes: Envoy responds with 400 to a path with an invalid percent-escape.
	InvalidEscapes = level4 | Feature(General) | iota
	// AnyCaseBasic: `basic-auth` accepts the word `Basic` in any case.
	AnyCaseBasic
	// AddressesWithPorts: `real-ip` and `trusted_proxies` accept a client address with a port.
	AddressesWithPorts
	// DiscoveryDocuments: Servers read the discovery documents of `openid-connect` from the hosts in `discovery_hosts`.
	DiscoveryDocuments
	// KeyCacheTime: `jwk_expires_in` of `openid-connect` takes effect.
	KeyCacheTime
	// UnfinishedLogins: The cookies of unfinished logins are bounded, and do not count as a session.
	UnfinishedLogins
	// RepeatedLogins: A session that a refresh left without an ID token starts a new login.
	RepeatedLogins
	// ClientCADrains: Changing the client CA of an `ssl` drains Envoy's connections.
	ClientCADrains
	// RetryPriorities: Envoy retries on nodes of a lower priority.
	RetryPriorities
	// CustomMethods: Envoy accepts methods such as QUERY.
	CustomMethods
	// IgnoredUpgrades: Envoy ignores offers such as `Upgrade: TLS/1.2`.
	IgnoredUpgrades
	// UncompressedRanges: Envoy leaves 206 responses uncompressed.
	UncompressedRanges
	// FixedScripts: The group's routes have the Lua scripts with the security fixes. Below the level, Envoy gets them from the
	// server, relay or agent that it is connected to.
	FixedScripts
	// LightRoutes: Routes share their expressions, scripts and header removals, so that Envoy rebuilds them faster.
	LightRoutes
	// LightDrainChecks: The check that a draining connection can run a route's guards is cheaper for Envoy, and routes with only
	// `basic-auth` or `jwt-auth` need none.
	LightDrainChecks
	// FastExpressions: Envoy needs less CPU for the expressions that read a request's host and port, and that write refusals.
	FastExpressions
	// KeptKeyShards: A group keeps its API keys in shards once it has used shards, because Envoy can crash when they are removed.
	KeptKeyShards
	// SeriesBases: The history records the revision at which a series of writes, such as a sync by adc, began.
	SeriesBases
	// ThinnedHistory: The [history](limits.md#history) keeps older revisions with gaps.
	ThinnedHistory
	// PerGroupLimits: Once any group has the level, audit records and join tokens are limited for each group, not only for the cluster.
	PerGroupLimits
)

// A group at the level also gets these:
const (
	// SideBySideRules: Each [owner](../operate/owners.md), and the group's own editors, can have a global rule for each logger, `prometheus`,
	// `request-id`, the limits and the header rewrites.
	SideBySideRules = level7 | Feature(Additive) | iota
	// GlobalBodyLimits: A global rule can have `client-control`.
	GlobalBodyLimits
	// PublicClients: A login of `openid-connect` with `use_pkce` and `session.secret` needs no `client_secret`.
	PublicClients
	// TrafficResponders: [Live traffic](../traffic/observability.md#live-traffic) says whether an Envoy or the application answered an error, as it does
	// for gateways at every level.
	TrafficResponders = level6 | Feature(Additive) | iota
	// ACME: An `ssl` with `acme` gets [automatic certificates](../traffic/https.md).
	ACME
	// LuaCode: Routes, services and global rules can run [Lua code](../traffic/lua.md).
	LuaCode
	// ServiceDiscovery: An upstream can follow a [service registry](../traffic/discovery.md).
	ServiceDiscovery
	// ThinnedSecrets: The [history](limits.md#history) drops revisions that changed only secrets before any others.
	ThinnedSecrets
	// TrafficWatches: `muster top` and the console show the group's [live traffic](../traffic/observability.md#live-traffic). Gateways below the
	// level do not count for it, and neither do the data planes of such agents and relays.
	TrafficWatches = level5 | Feature(Additive) | iota
	// ComputedRewrites: `proxy-rewrite` can have a query in `uri` and `regex_uri`, variables in `uri`, and groups such as `$1` in headers.
	ComputedRewrites
	// OptionalUpstreams: A route needs no upstream if its `fault-injection` aborts, or if a plugin that responds has a `_meta.filter`.
	OptionalUpstreams
	// UntypedStreams: A stream route can use a service without `type: stream`, as in APISIX.
	UntypedStreams
	// RecursiveRealIP: `real-ip` on routes and services can skip trusted addresses, with `recursive`.
	RecursiveRealIP
	// ConsumerPlugins: Consumers and consumer groups can have their own restrictions, `limit-req` and `client-control`. Their
	// `consumer-restriction` by `service_id` rejects requests to routes without a service with 401.
	ConsumerPlugins = level4 | Feature(Additive) | iota
	// MoreConditions: Conditions can use `OR`, negated groups, more comparisons and more variables, and `response-rewrite` can have them.
	MoreConditions
	// MoreVariables: More [variables](variables.md) work in hash keys, headers, limits, logs, traces and rewritten paths.
	MoreVariables
	// StreamedBodyLimits: `client-control` can limit a body while it streams.
	StreamedBodyLimits
	// WebSocketBodyLimits: A route for WebSockets can have `client-control`.
	WebSocketBodyLimits
	// SplitToServiceUpstreams: `traffic-split` can refer to an upstream of the route's service.
	SplitToServiceUpstreams
	// BreakerResponses: `api-breaker` can respond with 502 and with a body of its own.
	BreakerResponses
	// AffinityCookies: The ingress controller converts ingress-nginx's session affinity, to `affinity-cookie`.
	AffinityCookies
	// MoreJWTAlgorithms: `jwt-auth` has algorithms other than HS256 and RS256.
	MoreJWTAlgorithms
)

// These need the level on the servers:
const (
	// IdlePasses: `--pass-idle`, with which the steps of a [rollout](../change/rollouts.md) do not wait for traffic.
	IdlePasses = level7 | Feature(OfServers) | iota
	// EarlyOptOuts: `deadline=off` in the default plan of a group below level 5.
	EarlyOptOuts = level6 | Feature(OfServers) | iota
	// LevelPreviews: The [preview](compatibility.md#raising-each-groups-level) of a change of a group's level.
	LevelPreviews
	// ClusterIDs: Servers refuse those of [another cluster](../operate/servers.md#identity) with the same CA, once a group has had the level.
	ClusterIDs
	// KeptCertificates: A [rollback](../change/rollbacks.md#expired-certificates) keeps a valid certificate whose earlier one has expired. With an older
	// server, such a rollback is refused.
	KeptCertificates
	// Owners: [Owners](../operate/owners.md) of objects, and grants that list them.
	Owners
	// Templates: [Template groups](../operate/owners.md#new-groups).
	Templates
	// Reverts: [`muster revert`](../change/rollbacks.md#undoing-one-change).
	Reverts
	// Notifications: A group's webhook for [notifications](../change/notifications.md).
	Notifications = level5 | Feature(OfServers) | iota
	// Rollouts: [Rollouts](../change/rollouts.md), and a group's default plan.
	Rollouts = level4 | Feature(OfServers) | iota
	// CARotation: [Rotating the built-in CA](../operate/ca.md), and restoring a backup with another CA.
	CARotation
	// Readmissions: Readmitting expired certificates.
	Readmissions
	// DeletedSecrets: Secrets that are [deleted at their manager](../operate/secrets.md#deleted-secrets) stop working.
	DeletedSecrets
	// MinDataPlanes: A group's `--min-data-planes`.
	MinDataPlanes
	// CompilerQuotas: The quotas `--compiled-bytes` and `--deny-xds-resources`.
	CompilerQuotas
	// Preconditions: Writes with preconditions or in a series, such as those of the API7 Admin API.
	Preconditions
	// GroupPreconditions: Updating a group with `expected_updated_at`, as the console does.
	GroupPreconditions
	// TrustInRestores: A restore keeps the cluster's own API keys, tokens and revocations apart from the backup's, and revokes the
	// certificates of a [reused group ID](../operate/backup.md#a-group-id-that-was-reused).
	TrustInRestores
	// MinEpoch: `muster backup restore --min-epoch`.
	MinEpoch
	// Diagnostics: `muster doctor`, and the servers' part of a debug bundle.
	Diagnostics
	// Inspection: Tracing requests, and reading the state of upstreams and of single data planes.
	Inspection
	// Search: Searching the objects of a group.
	Search
	// ForgetByState: `muster dp forget` without ids.
	ForgetByState
	// GroupLevels: Setting a group's level.
	GroupLevels = level3 | Feature(OfServers) | iota
	// MoreKinds: Settings, upstreams, plugin configs, consumer groups and listeners.
	MoreKinds = level2 | Feature(OfServers) | iota
	// LargeTransactions: Transactions above 16 MiB.
	LargeTransactions
	// StoredAPIKeys: API keys outside the key file.
	StoredAPIKeys
	// JoinTokens: The built-in CA and join tokens.
	JoinTokens
	// Revocations: Revoking certificates.
	Revocations
	// Quotas: Quotas of groups.
	Quotas
	// ManagedGroups: Groups that a controller manages.
	ManagedGroups
	// AllGroupsStatus: `muster dp status --all-groups`.
	AllGroupsStatus
)

// Gateways, agents and relays of the level have these, in groups of any level:
const (
	// JoinedHeaders: Conditions compare the joined lines of a repeated header, not each line. An Envoy without an agent needs a new
	// bootstrap from `muster bootstrap`.
	JoinedHeaders = level5 | Feature(OfDataPlanes) | iota
	// SafeSSLs: Agents give an Envoy before 1.40 [a connection manager for each `ssl`](limits.md#many-certificates), and relays
	// report the Envoys that need that.
	SafeSSLs
	// VerifiedAddresses: Gateways match an upstream's certificate against the Host also if that is an IP address.
	VerifiedAddresses
	// WithdrawnAccess: Gateways stop serving [open connections](draining.md#access-that-is-checked-per-connection) whose access
	// was withdrawn.
	WithdrawnAccess = level4 | Feature(OfDataPlanes) | iota
	// RequiredClaims: `jwt-auth` rejects a token without the claims in `claims_to_verify`, or whose `exp` or `nbf` is not a number.
	RequiredClaims
	// SingleTokenParameter: `jwt-auth` rejects a repeated query parameter, of which it would verify only the first.
	SingleTokenParameter
	// PrivateCacheEntries: `proxy-cache` never gives one caller a response or a `response-rewrite` header that was made for another.
	PrivateCacheEntries
	// ClearedAuthHeaders: `forward-auth` removes the client's own `upstream_headers` in every spelling, also during an outage.
	ClearedAuthHeaders
	// StrictDegradation: `allow_degradation` of `forward-auth` applies only to real outages of the service.
	StrictDegradation
	// LearnedAddresses: Gateways, agents and relays learn the servers' addresses from the servers.
	LearnedAddresses
	// ClientCAOnOpenConnections: Gateways stop serving a connection that was opened before its `ssl` got `client.ca`.
	ClientCAOnOpenConnections = level3 | Feature(OfDataPlanes) | iota
)
