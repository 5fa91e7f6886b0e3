package level

// Feature is one thing that a level adds or changes. Its value is the first level that has it.
//
// The constants below are the table of features. docs/reference/levels.md is generated from their comments, which are
// Markdown for users. Kinds, fields and plugins need no feature: the files N.txt list them.
type Feature Level

// Has reports whether the level has the feature.
func (l Level) Has(f Feature) bool { return l >= f.Level() }

// With returns the level, raised to that of the feature if the feature is used.
func (l Level) With(f Feature, used bool) Level {
	if used {
		return max(l, f.Level())
	}
	return l
}

// Level returns the first level that has the feature.
func (f Feature) Level() Level { return Level(f) }

// String returns the feature's level for a message, such as "level 4".
func (f Feature) String() string { return "level " + f.Level().String() }

// These change what a group at the level does with configurations that lower levels accept:
const (
	// RefusedBypasses: A change is rejected if it lets a route take requests from one with the
	// [same path and priority](../change/files.md#routes-with-the-same-path) whose guard it lacks. Stored routes are served as before.
	RefusedBypasses Feature = 5
	// StrictKeys: `key-auth` responds with 401 to an empty header beside a key in the query, and to a query parameter that is repeated or
	// has an unescaped `+`.
	StrictKeys Feature = 5
	// APISIXChallenges: `key-auth` sends `WWW-Authenticate` without a `realm` too, `multi-auth` sends that of its last plugin, and a 401 of the
	// upstream or of another plugin gets none. List `basic-auth` last if browsers are to ask for a password.
	APISIXChallenges Feature = 5
	// TokenChecks: `openid-connect` enforces the timeouts of a `session`, and `token_signing_alg_values_expected` with `use_jwks`.
	// Below the level, new objects cannot have them, and stored ones are served without.
	TokenChecks Feature = 5
	// CustomIDs: Upstreams get a consumer's label `custom_id` in `X-Consumer-Custom-ID`. With more than about 8,000 such consumers
	// the raise is refused; rename the label first.
	CustomIDs Feature = 5
	// APISIXIngressPaths: `muster ingress` matches the paths of [Ingresses for APISIX](kubernetes.md#ingresses-for-apisix) as
	// APISIX's controller does. Below this level an `ImplementationSpecific` path is a prefix, and gets an Event.
	APISIXIngressPaths Feature = 5
	// SeparateBackends: `muster ingress` gives each backend of an ApisixRoute an upstream of its own. Below this level backends
	// with equal settings share one, and take over each other's requests.
	SeparateBackends Feature = 5
	// OrderedKubernetesRoutes: `muster ingress` gives routes with equal paths [priorities in the order of their
	// source](kubernetes.md#route-order). Below this level the one with more conditions comes first.
	OrderedKubernetesRoutes Feature = 5
	// OwnedIngressPaths: An Ingress takes no requests of an older one in another namespace by using the same path with another
	// `pathType`. Below this level it gets an Event.
	OwnedIngressPaths Feature = 5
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
	// ArrivedHeaders: `http_x_forwarded_for` is the header as it arrived, without the connection's address, and conditions see
	// `http_transfer_encoding`. With `trusted_proxies.header`, upstreams no longer get the proxy's address in X-Forwarded-For.
	ArrivedHeaders Feature = 5
	// LastCookie: `cookie_NAME` is the last cookie with the name instead of the first, except as the key of `chash`.
	LastCookie Feature = 5
	// BareArguments: Conditions read a query parameter without `=` as APISIX does: it equals no string, and a regular expression
	// sees `true`. To `request-validation`, such a field of a form is `true` instead of an empty string.
	BareArguments Feature = 5
	// RefusedLineBreaks: A route responds with 400 if a regular expression with `$` would read a query parameter or path that ends
	// in `%0A`. In APISIX `$` matches before that line break.
	RefusedLineBreaks Feature = 5
	// RefusedBlindConditions: A change is rejected if a condition reads a header that data planes remove before routing, or if the
	// `_meta.filter` of a guard has a number or boolean that never matches in APISIX. Stored routes are served as before.
	RefusedBlindConditions Feature = 5
	// AEADCiphers: Gateways use only [Envoy's cipher suites](../traffic/https.md#versions-and-ciphers), with clients and upstreams. Those
	// that have only TLS 1.2 with CBC can no longer connect.
	AEADCiphers Feature = 5
	// RefusedTrace: TRACE requests get 405.
	RefusedTrace Feature = 5
	// SingleAuthorization: Requests with two credentials in Authorization get 400.
	SingleAuthorization Feature = 5
	// HiddenAccelRedirect: X-Accel-Redirect is removed from an upstream's responses.
	HiddenAccelRedirect Feature = 5
	// DefaultCharset: Text responses without a charset get `charset=utf-8`. If your pages have another encoding, set `charset` in the
	// group's [settings](objects.md#settings).
	DefaultCharset Feature = 5
	// PlainLimitKeys: A local limit by `uri` or `arg_NAME` counts the spellings of a value together, such as `a+b` and `a%20b`.
	PlainLimitKeys Feature = 5
	// LimitShards: A changed local limit of a route or service resets about one in 64 of Envoy's other counters instead of all. After the level is
	// lowered, draining connections get 403 on routes with such a limit.
	LimitShards Feature = 5
	// RefusedPlainHTTP: A host whose `ssl` requires [client certificates](../traffic/https.md#client-certificates) responds to plain HTTP
	// with 403, except for ACME challenges and redirects to HTTPS. `client.allow_plain_http` opts out.
	RefusedPlainHTTP Feature = 5
	// BindingPlans: During a rollout, a write that the group's plan covers is [refused](../change/rollouts.md#writes-during-a-rollout)
	// instead of reaching all data planes, and the rollout's author can replace the rollout. A credential cannot be replaced
	// together with its staged route.
	BindingPlans Feature = 5
	// RolloutDeadlines: A rollout that outlasts its plan by 24 hours is reverted. New routes do not wait for traffic, unless they
	// can take the requests of others.
	RolloutDeadlines Feature = 5
	// RolloutBaselines: A timed first step begins by counting requests on the stable side, and each step is judged on its own
	// data planes.
	RolloutBaselines Feature = 5
	// GatedRedirects: A rollout waits for approval if the candidate redirects requests that the stable side serves.
	GatedRedirects Feature = 5
	// IgnoredNulls: A [patch](apisix-api.md) with `null` for `remote_addr`, `host` or `sni` succeeds with a warning where the object has the
	// list instead, and leaves the list. Below the level it gets 400 if the list has one entry.
	IgnoredNulls Feature = 5
	// ProxylessRouting: [Proxyless gRPC](../traffic/grpc.md) clients follow `traffic-split`, `fault-injection` and `limit-conn`, and get the
	// routes with path parameters or conditions on `uri`.
	ProxylessRouting Feature = 5
	// APISIXOrder: Plugins run in [APISIX's order](../operate/agent-plugins.md#execution-order). A route with both `hmac-auth` and
	// `multi-auth` responds with 503.
	APISIXOrder Feature = 4
	// ClosedConditions: A route responds with 503 if one of its plugins has a condition on a variable that an earlier plugin sets.
	ClosedConditions Feature = 4
	// ClosedSecondAuth: A route with `key-auth` beside `basic-auth` or `jwt-auth` responds with 503. Below the level its `key-auth`
	// is not enforced. Keep one, or use `multi-auth`.
	ClosedSecondAuth Feature = 4
	// ClosedEarlyAnonymous: A route responds with 503 if its `multi-auth` has an `anonymous_consumer` before its last plugin.
	ClosedEarlyAnonymous Feature = 4
	// ClosedRenaming: A route that authenticates or restricts consumers responds with 503 if its `forward-auth` or `opa` takes
	// `X-Consumer-Username` from the service. If a global rule takes that header, the group's revisions are withheld. Have the
	// service use another header.
	ClosedRenaming Feature = 4
	// ClosedRewrites: A route responds with 503 if a later plugin decides by a header that a consumer's `proxy-rewrite` changes,
	// and the route or the consumer's group has `proxy-rewrite` too.
	ClosedRewrites Feature = 4
	// RefusedForwardedConditions: A change is rejected if a global rule's `real-ip` would make a condition on the connection, such as
	// its scheme, match what a proxy forwards. Stored routes are served as before.
	RefusedForwardedConditions Feature = 4
	// MultiAuthOrder: `multi-auth` tries its plugins in the listed order. Below the level, an API key takes precedence.
	MultiAuthOrder Feature = 4
	// VerifiedProviders: `ssl_verify` of `openid-connect` defaults to true. Set it to false if data planes do not trust the
	// provider's certificate.
	VerifiedProviders Feature = 4
	// StrictBearer: `openid-connect` rejects an Authorization header with text before `Bearer`.
	StrictBearer Feature = 4
	// EncodedClientSecret: `openid-connect` URL-encodes the client secret for `client_secret_basic`.
	EncodedClientSecret Feature = 4
	// CaseSensitiveReferers: The whitelist of `referer-restriction` is case-sensitive.
	CaseSensitiveReferers Feature = 4
	// BlockRuleFlags: A flag such as `(?i)` in a rule of `uri-blocker` also applies to the later rules. Limit it with `(?i:...)`.
	BlockRuleFlags Feature = 4
	// BlockRuleBoundaries: On paths with a percent-escape, `uri-blocker` ignores a word boundary that `lint` warns of.
	BlockRuleBoundaries Feature = 4
	// UserAgentCommas: In a User-Agent header with a comma that no space follows, `^` and `$` of a `denylist` also match at commas.
	UserAgentCommas Feature = 4
	// CORSWildcardAlone: A list of `cors` origins that contains `*` allows only its other origins. To allow every origin, write `*`
	// alone, without commas or spaces.
	CORSWildcardAlone Feature = 4
	// UncachedRewrites: A route whose `proxy-rewrite` changes a variable of its `proxy-cache` is not cached.
	UncachedRewrites Feature = 4
	// UncachedLimits: A route with proxy-cache's `cache_strategy: disk` (the default) and a local `limit-count` or `limit-req` is not
	// cached, because hits would skip the limit. Use `cache_strategy: memory` or a shared limit.
	UncachedLimits Feature = 4
	// InvalidEscapes: Envoy responds with 400 to a path with an invalid percent-escape.
	InvalidEscapes Feature = 4
	// SharedTLS: The `ssl` objects of the listener `https` [share a connection manager](limits.md#many-certificates). With several
	// of them, upgrade Envoys before 1.40 first, run them below an agent of level 5, or pass them `--separate-ssls`.
	SharedTLS Feature = 4
)

// A group at the level also gets these:
const (
	// TrafficWatches: `muster top` and the console show the group's [live traffic](../traffic/observability.md#live-traffic). Gateways below the
	// level do not count for it, and neither do the data planes of such agents and relays.
	TrafficWatches Feature = 5
	// LightRewrites: `regex_uri` and `cors` need fewer regular expressions and header changes, so that Envoy rebuilds their routes faster.
	LightRewrites Feature = 5
	// BasicSpellings: `basic-auth` accepts base64 without padding, and a line break after the password.
	BasicSpellings Feature = 5
	// WidePriorities: The `priority` of a route has 64 bits instead of 32.
	WidePriorities Feature = 5
	// SecretDocuments: Servers also read a discovery document whose URL is a secret.
	SecretDocuments Feature = 5
	// ComputedRewrites: `proxy-rewrite` can have a query in `uri` and `regex_uri`, variables in `uri`, and groups such as `$1` in headers.
	ComputedRewrites Feature = 5
	// OptionalUpstreams: A route needs no upstream if its `fault-injection` aborts, or if a plugin that responds has a `_meta.filter`.
	OptionalUpstreams Feature = 5
	// UntypedStreams: A stream route can use a service without `type: stream`, as in APISIX.
	UntypedStreams Feature = 5
	// RecursiveRealIP: `real-ip` on routes and services can skip trusted addresses, with `recursive`.
	RecursiveRealIP Feature = 5
	// StoredForms: Objects that are written at the [base URL of APISIX's API](apisix-api.md#reading) read back as they were written. Below
	// the level, `uri` comes back as `uris`, and Terraform never finds its plan empty.
	StoredForms Feature = 5
	// UniqueRevisions: After a restore or recovery, the group's next revision [skips a million numbers](../operate/backup.md#revisions-after-a-restore),
	// so that an expected revision from before it does not match other content.
	UniqueRevisions Feature = 5
	// BoundedTombstones: Once any group has the level, the cluster remembers at most 10,000 last revisions and 10,000 revocations of deleted groups.
	BoundedTombstones Feature = 5
	// ConsumerPlugins: Consumers and consumer groups can have their own restrictions, `limit-req` and `client-control`. Their
	// `consumer-restriction` by `service_id` rejects requests to routes without a service with 401.
	ConsumerPlugins Feature = 4
	// MoreConditions: Conditions can use `OR`, negated groups, more comparisons and more variables, and `response-rewrite` can have them.
	MoreConditions Feature = 4
	// MoreVariables: More [variables](variables.md) work in hash keys, headers, limits, logs, traces and rewritten paths.
	MoreVariables Feature = 4
	// StreamedBodyLimits: `client-control` can limit a body while it streams.
	StreamedBodyLimits Feature = 4
	// WebSocketBodyLimits: A route for WebSockets can have `client-control`.
	WebSocketBodyLimits Feature = 4
	// SplitToServiceUpstreams: `traffic-split` can refer to an upstream of the route's service.
	SplitToServiceUpstreams Feature = 4
	// BreakerResponses: `api-breaker` can respond with 502 and with a body of its own.
	BreakerResponses Feature = 4
	// AffinityCookies: The ingress controller converts ingress-nginx's session affinity, to `affinity-cookie`.
	AffinityCookies Feature = 4
	// MoreJWTAlgorithms: `jwt-auth` has algorithms other than HS256 and RS256.
	MoreJWTAlgorithms Feature = 4
	// AnyCaseBasic: `basic-auth` accepts the word `Basic` in any case.
	AnyCaseBasic Feature = 4
	// AddressesWithPorts: `real-ip` and `trusted_proxies` accept a client address with a port.
	AddressesWithPorts Feature = 4
	// DiscoveryDocuments: Servers read the discovery documents of `openid-connect` from the hosts in `discovery_hosts`.
	DiscoveryDocuments Feature = 4
	// KeyCacheTime: `jwk_expires_in` of `openid-connect` takes effect.
	KeyCacheTime Feature = 4
	// UnfinishedLogins: The cookies of unfinished logins are bounded, and do not count as a session.
	UnfinishedLogins Feature = 4
	// RepeatedLogins: A session that a refresh left without an ID token starts a new login.
	RepeatedLogins Feature = 4
	// ClientCADrains: Changing the client CA of an `ssl` drains Envoy's connections.
	ClientCADrains Feature = 4
	// RetryPriorities: Envoy retries on nodes of a lower priority.
	RetryPriorities Feature = 4
	// CustomMethods: Envoy accepts methods such as QUERY.
	CustomMethods Feature = 4
	// IgnoredUpgrades: Envoy ignores offers such as `Upgrade: TLS/1.2`.
	IgnoredUpgrades Feature = 4
	// UncompressedRanges: Envoy leaves 206 responses uncompressed.
	UncompressedRanges Feature = 4
	// FixedScripts: The group's routes have the Lua scripts with the security fixes. Below the level, Envoy gets them from the
	// server, relay or agent that it is connected to.
	FixedScripts Feature = 4
	// LightRoutes: Routes share their expressions, scripts and header removals, so that Envoy rebuilds them faster.
	LightRoutes Feature = 4
	// LightDrainChecks: The check that a draining connection can run a route's guards is cheaper for Envoy, and routes with only
	// `basic-auth` or `jwt-auth` need none.
	LightDrainChecks Feature = 4
	// FastExpressions: Envoy needs less CPU for the expressions that read a request's host and port, and that write refusals.
	FastExpressions Feature = 4
	// KeptKeyShards: A group keeps its API keys in shards once it has used shards, because Envoy can crash when they are removed.
	KeptKeyShards Feature = 4
	// SeriesBases: The history records the revision at which a series of writes, such as a sync by adc, began.
	SeriesBases Feature = 4
	// ThinnedHistory: The [history](limits.md#history) keeps older revisions with gaps.
	ThinnedHistory Feature = 4
	// PerGroupLimits: Once any group has the level, audit records and join tokens are limited for each group, not only for the cluster.
	PerGroupLimits Feature = 4
)

// These need the level on the servers:
const (
	// MoreKinds: Settings, upstreams, plugin configs, consumer groups and listeners.
	MoreKinds Feature = 2
	// LargeTransactions: Transactions above 16 MiB.
	LargeTransactions Feature = 2
	// StoredAPIKeys: API keys outside the key file.
	StoredAPIKeys Feature = 2
	// JoinTokens: The built-in CA and join tokens.
	JoinTokens Feature = 2
	// Revocations: Revoking certificates.
	Revocations Feature = 2
	// Quotas: Quotas of groups.
	Quotas Feature = 2
	// ManagedGroups: Groups that a controller manages.
	ManagedGroups Feature = 2
	// AllGroupsStatus: `muster dp status --all-groups`.
	AllGroupsStatus Feature = 2
	// GroupLevels: Setting a group's level.
	GroupLevels Feature = 3
	// Rollouts: [Rollouts](../change/rollouts.md), and a group's default plan.
	Rollouts Feature = 4
	// CARotation: [Rotating the built-in CA](../operate/ca.md), and restoring a backup with another CA.
	CARotation Feature = 4
	// Readmissions: Readmitting expired certificates.
	Readmissions Feature = 4
	// DeletedSecrets: Secrets that are [deleted at their manager](../operate/secrets.md#deleted-secrets) stop working.
	DeletedSecrets Feature = 4
	// MinDataPlanes: A group's `--min-data-planes`.
	MinDataPlanes Feature = 4
	// CompilerQuotas: The quotas `--compiled-bytes` and `--deny-xds-resources`.
	CompilerQuotas Feature = 4
	// Preconditions: Writes with preconditions or in a series, such as those of the API7 Admin API.
	Preconditions Feature = 4
	// GroupPreconditions: Updating a group with `expected_updated_at`, as the console does.
	GroupPreconditions Feature = 4
	// TrustInRestores: A restore keeps the cluster's own API keys, tokens and revocations apart from the backup's, and revokes the
	// certificates of a [reused group ID](../operate/backup.md#a-group-id-that-was-reused).
	TrustInRestores Feature = 4
	// MinEpoch: `muster backup restore --min-epoch`.
	MinEpoch Feature = 4
	// Diagnostics: `muster doctor`, and the servers' part of a debug bundle.
	Diagnostics Feature = 4
	// Inspection: Tracing requests, and reading the state of upstreams and of single data planes.
	Inspection Feature = 4
	// Search: Searching the objects of a group.
	Search Feature = 4
	// ForgetByState: `muster dp forget` without ids.
	ForgetByState Feature = 4
	// Notifications: A group's webhook for [notifications](../change/notifications.md).
	Notifications Feature = 5
)

// Gateways, agents and relays of the level have these, in groups of any level:
const (
	// ClientCAOnOpenConnections: Gateways stop serving a connection that was opened before its `ssl` got `client.ca`.
	ClientCAOnOpenConnections Feature = 3
	// WithdrawnAccess: Gateways stop serving [open connections](draining.md#access-that-is-checked-per-connection) whose access
	// was withdrawn.
	WithdrawnAccess Feature = 4
	// RequiredClaims: `jwt-auth` rejects a token without the claims in `claims_to_verify`, or whose `exp` or `nbf` is not a number.
	RequiredClaims Feature = 4
	// SingleTokenParameter: `jwt-auth` rejects a repeated query parameter, of which it would verify only the first.
	SingleTokenParameter Feature = 4
	// PrivateCacheEntries: `proxy-cache` never gives one caller a response or a `response-rewrite` header that was made for another.
	PrivateCacheEntries Feature = 4
	// ClearedAuthHeaders: `forward-auth` removes the client's own `upstream_headers` in every spelling, also during an outage.
	ClearedAuthHeaders Feature = 4
	// StrictDegradation: `allow_degradation` of `forward-auth` applies only to real outages of the service.
	StrictDegradation Feature = 4
	// JoinedHeaders: Conditions compare the joined lines of a repeated header, not each line. An Envoy without an agent needs a new
	// bootstrap from `muster bootstrap`.
	JoinedHeaders Feature = 5
	// SafeSSLs: Agents give an Envoy before 1.40 [a connection manager for each `ssl`](limits.md#many-certificates), and relays
	// report the Envoys that need that.
	SafeSSLs Feature = 5
	// VerifiedAddresses: Gateways match an upstream's certificate against the Host also if that is an IP address.
	VerifiedAddresses Feature = 5
	// LearnedAddresses: Gateways, agents and relays learn the servers' addresses from the servers.
	LearnedAddresses Feature = 4
)
