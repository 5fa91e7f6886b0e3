package luaapi

import (
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/musterhq/muster/internal/lua"
)

// member is a row of the API.
type member struct {
	// usage is the full name as code writes it, followed by the parameters of a function.
	usage string
	// phases is where a function works; nil is everywhere, also while loading. Properties and proxies check it themselves.
	phases []Phase
	// value is a native, property, proxy, constants, or a value of Lua.
	value any
	// text describes the member in the reference.
	text string
}

// path is the member's name, with dots only.
func (m member) path() string {
	name, _, _ := strings.Cut(m.usage, "(")
	return strings.Replace(name, ":", ".", 1)
}

var (
	inRequest    = Phases()
	inAccess     = []Phase{Rewrite, Access}
	untilHeaders = []Phase{Rewrite, Access, HeaderFilter}
	inBodyFilter = []Phase{BodyFilter}
)

// members declares the API, in the order of the reference.
func (a *API) members() []member {
	all := []member{
		// moduleGlobals gives each module its own require and os.getenv.
		{"require(name)", nil, true, "A built-in module, or in a custom plugin another one, as `NAME` or `apisix.plugins.NAME`. An unknown module fails at its first use."},
		{"print(...)", nil, logAt(6), "Logs at the level `ngx.NOTICE`"},
		{"os.getenv(name)", nil, true, "A value from the custom plugin's own `env`, or nil"},
		{"os.time(date)", nil, osTime, "The seconds since 1970, of now or of a table with a date in UTC"},
		{"os.date(format, time)", nil, osDate, "Formats a time in UTC, as `strftime` does; `*t` gives a table"},
		{"table.new()", nil, notNil(0, notNil(1, newTable)), "An empty table. This and the next five can also be required, as in `require \"table.new\"`."},
		{"table.clear(t)", nil, clearTable, "Removes all keys"},
		{"table.clone(t)", nil, cloneTable, "A shallow copy"},
		{"table.nkeys(t)", nil, countKeys, "The number of keys"},
		{"table.isempty(t)", nil, isEmpty, "Whether a table has no key"},
		{"table.isarray(t)", nil, isArray, "Whether all keys are positive integers"},

		{"ngx.var", inRequest, proxy{(*Request).ngxVariable, (*Request).setNgxVariable}, "The [variables](#variables)"},
		{"ngx.ctx", inRequest, property{(*Request).ngxContext, (*Request).setNgxContext}, "A table that lasts for the request. Its `api_ctx` is `ctx`."},
		{"ngx.header", inRequest, proxy{(*Request).responseHeader, func(r *Request, k, v lua.Value) { r.setResponseHeader(k, v, false) }}, "The response headers. Assign a string, a list or nil, until the headers are sent."},
		{"ngx.status", inRequest, property{(*Request).status, (*Request).setStatus}, "The response status; can be assigned until the headers are sent"},
		{"ngx.headers_sent", nil, property{get: func(r *Request) lua.Value { return r.sent }}, "Whether the status and headers are final"},
		{"ngx.arg", inBodyFilter, proxy{(*Request).bodyArgument, (*Request).setBodyArgument}, "`[1]` is a [part of the body](#response-bodies), and `[2]` is true for the last part. Both can be assigned."},
		{"ngx.print(...)", inAccess, printer(""), "Adds to the body of an answer. The request then does not reach the upstream."},
		{"ngx.say(...)", inAccess, printer("\n"), "The same, with a line break"},
		{"ngx.flush()", inAccess, printer(""), "Makes the headers final. The answer is sent when the plugin ends."},
		{"ngx.exit(status)", untilHeaders, ngxExit, "Ends the code, and answers with the status unless the headers are sent"},
		{"ngx.redirect(location, status)", inAccess, notNil(1, ngxRedirect), "Ends the code, and answers with a redirect, by default 302"},
		{"ngx.log(level, ...)", nil, ngxLog, "Writes to the data plane's log"},
		{"ngx.get_phase()", nil, func(r *Request, _ values) values { return values{string(r.phase)} }, "The phase, or `init` while the code is loaded"},
		{"ngx.null", nil, a.null, "JSON's null"},
		{"ngx.OK", nil, constants{"OK": 0, "ERROR": -1}, "Results of nginx"},
		{"ngx.ERR", nil, constants{"STDERR": 0, "EMERG": 1, "ALERT": 2, "CRIT": 3, "ERR": levelError, "WARN": levelWarning, "NOTICE": 6, "INFO": 7, "DEBUG": 8}, "Log levels"},
		{"ngx.HTTP_OK", nil, constants{
			"HTTP_OK": 200, "HTTP_CREATED": 201, "HTTP_ACCEPTED": 202, "HTTP_NO_CONTENT": 204, "HTTP_PARTIAL_CONTENT": 206,
			"HTTP_SPECIAL_RESPONSE": 300, "HTTP_MOVED_PERMANENTLY": 301, "HTTP_MOVED_TEMPORARILY": 302, "HTTP_SEE_OTHER": 303, "HTTP_NOT_MODIFIED": 304,
			"HTTP_TEMPORARY_REDIRECT": 307, "HTTP_PERMANENT_REDIRECT": 308, "HTTP_BAD_REQUEST": 400, "HTTP_UNAUTHORIZED": 401, "HTTP_PAYMENT_REQUIRED": 402,
			"HTTP_FORBIDDEN": 403, "HTTP_NOT_FOUND": 404, "HTTP_NOT_ALLOWED": 405, "HTTP_NOT_ACCEPTABLE": 406, "HTTP_REQUEST_TIMEOUT": 408, "HTTP_CONFLICT": 409,
			"HTTP_GONE": 410, "HTTP_UPGRADE_REQUIRED": 426, "HTTP_TOO_MANY_REQUESTS": 429, "HTTP_ILLEGAL": 451, "HTTP_INTERNAL_SERVER_ERROR": 500,
			"HTTP_NOT_IMPLEMENTED": 501, "HTTP_METHOD_NOT_IMPLEMENTED": 501, "HTTP_BAD_GATEWAY": 502, "HTTP_SERVICE_UNAVAILABLE": 503,
			"HTTP_GATEWAY_TIMEOUT": 504, "HTTP_VERSION_NOT_SUPPORTED": 505, "HTTP_INSUFFICIENT_STORAGE": 507,
		}, "Statuses"},
		{"ngx.now()", nil, ngxNow, "The seconds since 1970, with milliseconds"},
		{"ngx.time()", nil, ngxTime, "The whole seconds since 1970"},
		{"ngx.update_time()", nil, returns(), "Does nothing: the time is always current"},
		{"ngx.today()", nil, currentTime(time.DateOnly), "The date in UTC, as `2026-01-31`"},
		{"ngx.utctime()", nil, currentTime(time.DateTime), "The time in UTC, as `2026-01-31 12:00:00`"},
		{"ngx.localtime()", nil, currentTime(time.DateTime), "The same, also in UTC"},
		{"ngx.http_time(seconds)", nil, givenTime(httpTime), "A time for a header"},
		{"ngx.cookie_time(seconds)", nil, givenTime(cookieTime), "A time for a cookie"},
		{"ngx.parse_http_time(text)", nil, parseHTTPTime, "The seconds of a time in a header, or nil"},
		{"ngx.encode_base64(text, no_padding)", nil, encodeBase64, "Encodes as Base64"},
		{"ngx.decode_base64(text)", nil, decodeBase64, "Decodes Base64, or gives nil"},
		{"ngx.escape_uri(text, type)", nil, escapeURI, "Escapes a component of a URI, or with type 0 a path"},
		{"ngx.unescape_uri(text)", nil, unescapeURI, "Decodes `%XX` and `+`"},
		{"ngx.encode_args(t)", nil, encodeArguments, "A query string"},
		{"ngx.decode_args(query)", nil, notNil(1, decodeArguments), "The arguments of a query: a list for a repeated one, and true for one without `=`"},
		{"ngx.md5(text)", nil, digest(md5.New, true), "MD5 in hexadecimal"},
		{"ngx.md5_bin(text)", nil, digest(md5.New, false), "MD5 as bytes"},
		{"ngx.sha1_bin(text)", nil, digest(sha1.New, false), "SHA-1 as bytes"},
		{"ngx.hmac_sha1(key, text)", nil, hmacSHA1, "HMAC-SHA1 as bytes"},
		{"ngx.crc32_short(text)", nil, checksum, "CRC-32"},
		{"ngx.crc32_long(text)", nil, checksum, "The same"},

		{"ngx.req.get_method()", inRequest, variableText("request_method"), "The method"},
		{"ngx.req.http_version()", inRequest, variableNumber("server_protocol", "HTTP/"), "1, 1.1, 2 or 3"},
		{"ngx.req.start_time()", inRequest, startTime, "When the request arrived, in seconds since 1970"},
		{"ngx.req.get_headers(limit, raw)", inRequest, getHeaders, "All request headers, by names in lower case; a list for a repeated one"},
		{"ngx.req.set_header(name, value)", inRequest, requestHeaderSetter(false), "Replaces a request header by a string or a list; nil removes it"},
		{"ngx.req.add_header(name, value)", inRequest, requestHeaderSetter(true), "Adds a line to a request header"},
		{"ngx.req.clear_header(name)", inRequest, clearHeader, "Removes a request header"},
		{"ngx.req.get_uri_args()", inRequest, getURIArguments, "The query, as `ngx.decode_args` gives it"},
		{"ngx.req.set_uri_args(query)", inAccess, setURIArguments, "Replaces the query by a string or a table"},
		{"ngx.req.set_uri(path)", inAccess, notNil(1, setURI), "Replaces the path that the upstream gets. The route stays the same."},
		{"ngx.req.read_body()", inAccess, readBody, "Reads the request body, and keeps it for later phases"},
		{"ngx.req.get_body_data()", inRequest, getBodyData, "The request body, or nil if it is empty"},
		{"ngx.req.get_body_file()", inRequest, returns(nil), "nil: a body is never in a file"},
		{"ngx.req.get_post_args()", inRequest, notNil(0, getPostArguments), "The body as a form"},
		{"ngx.req.set_body_data(body)", inAccess, setBodyData, "Replaces the request body"},
		{"ngx.resp.get_headers(limit, raw)", inRequest, getResponseHeaders, "All response headers"},
		{"ngx.resp.add_header(name, value)", untilHeaders, responseHeaderSetter(true), "Adds a line to a response header"},

		{"ngx.re.match(subject, regex, options, position)", nil, regexMatch, "The groups of the first match, or nil. The options are `a`, `i`, `m`, `s`, `u` and `x`; `j` and `o` have no effect."},
		{"ngx.re.find(subject, regex, options, position, group)", nil, regexFind, "Where the first match begins and ends, or nil"},
		{"ngx.re.gmatch(subject, regex, options)", nil, regexIterator, "An iterator over all matches"},
		{"ngx.re.sub(subject, regex, replacement, options)", nil, regexReplacer(false), "Replaces the first match by a text with `$1`, or by a function's result; also gives the count"},
		{"ngx.re.gsub(subject, regex, replacement, options)", nil, regexReplacer(true), "The same for all matches"},
		{"ngx.re.split(subject, regex, options, nil, limit)", nil, regexSplit, "The parts between the matches"},
		{"ngx.base64.encode_base64url(text)", nil, encodeBase64URL, "Encodes as Base64 for URLs, without padding"},
		{"ngx.base64.decode_base64url(text)", nil, decodeBase64URL, "Decodes it, or gives nil and a message"},

		{"ngx.shared.DICT:get(key)", nil, sharedGet, "The value and its flags, or nil. DICT is any name, and needs no declaration."},
		{"ngx.shared.DICT:set(key, value, seconds, flags)", nil, sharedSetter(""), "Stores a string, number or boolean"},
		{"ngx.shared.DICT:add(key, value, seconds, flags)", nil, sharedSetter("exists"), "Stores it only if the key is absent"},
		{"ngx.shared.DICT:replace(key, value, seconds, flags)", nil, sharedSetter("not found"), "Stores it only if the key is present"},
		{"ngx.shared.DICT:delete(key)", nil, sharedDelete, "Removes a key"},
		{"ngx.shared.DICT:incr(key, amount, initial, seconds)", nil, sharedIncrement, "Adds to a number atomically, and gives the sum"},
		{"ngx.shared.DICT:ttl(key)", nil, sharedTTL, "The seconds that a key has left, or 0 for no limit"},
		{"ngx.shared.DICT:expire(key, seconds)", nil, sharedExpire, "Sets those seconds"},
		{"ngx.shared.DICT:get_keys(limit)", nil, notNil(1, sharedKeys), "Up to 1,024 keys, or with 0 all"},
		{"ngx.shared.DICT:flush_all()", nil, sharedFlush, "Removes all keys"},

		{"apisix.core.request.header(ctx, name)", inRequest, coreHeader, "The first line of a request header, or nil"},
		{"apisix.core.request.headers(ctx)", inRequest, getHeaders, "As `ngx.req.get_headers`"},
		{"apisix.core.request.set_header(ctx, name, value)", inRequest, afterCtx(requestHeaderSetter(false)), "As `ngx.req.set_header`"},
		{"apisix.core.request.add_header(ctx, name, value)", inRequest, afterCtx(requestHeaderSetter(true)), "As `ngx.req.add_header`"},
		{"apisix.core.request.get_uri_args(ctx)", inRequest, coreURIArguments, "As `ngx.req.get_uri_args`, but the same table until the query changes"},
		{"apisix.core.request.set_uri_args(ctx, query)", inAccess, setURIArguments, "As `ngx.req.set_uri_args`"},
		{"apisix.core.request.get_post_args(ctx)", inRequest, getPostArguments, "As `ngx.req.get_post_args`"},
		{"apisix.core.request.get_body(max_size)", inAccess, coreBody, "The request body; nil if it is empty; nil and a message if it is too large"},
		{"apisix.core.request.get_json_request_body_table()", inAccess, coreJSONBody, "The decoded body, or nil and a table with `message`"},
		{"apisix.core.request.get_method()", inRequest, variableText("request_method"), "The method"},
		{"apisix.core.request.get_scheme(ctx)", inRequest, variableText("scheme"), "`http` or `https`"},
		{"apisix.core.request.get_host(ctx)", inRequest, variableText("host"), "The host, without its port"},
		{"apisix.core.request.get_port(ctx)", inRequest, variableNumber("server_port", ""), "The port that received the request"},
		{"apisix.core.request.get_http_version()", inRequest, variableNumber("server_protocol", "HTTP/"), "As `ngx.req.http_version`"},
		{"apisix.core.request.get_remote_client_ip(ctx)", inRequest, variableText("remote_addr"), "The client's address"},
		{"apisix.core.request.get_ip(ctx)", inRequest, variableText("remote_addr"), "The same; behind a trusted proxy, APISIX gives the proxy's"},
		{"apisix.core.response.exit(status, ...)", untilHeaders, coreExit, "Ends the code, and answers. A table is encoded as JSON."},
		{"apisix.core.response.say(...)", inAccess, coreSay, "Adds to the body of an answer"},
		{"apisix.core.response.set_header(name, value, ...)", inRequest, responseHeaderSetter(false), "Replaces response headers; also takes a table"},
		{"apisix.core.response.add_header(name, value, ...)", inRequest, responseHeaderSetter(true), "Adds lines to response headers"},
		{"apisix.core.response.clear_header_as_body_modified()", inRequest, clearBodyHeaders, "Removes `Content-Encoding`, `Last-Modified` and `ETag`"},
		{"apisix.core.response.hold_body_chunk(ctx, pass_on, max_size)", inBodyFilter, holdBodyChunk, "The whole body at its last part, and nil before. It gives the first `max_size` bytes once they have arrived; the rest then passes."},
		{"apisix.core.json.encode(value, force)", nil, coreEncode, "JSON, or nil and a message. With `force`, functions become strings."},
		{"apisix.core.json.decode(text, options)", nil, safely(coreDecode), "The value, or nil and a message. The option is `null_as_nil`."},
		{"apisix.core.json.delay_encode(value, force)", nil, delayEncode, "A value that is logged as JSON"},
		{"apisix.core.json.null", nil, a.null, "`ngx.null`"},
		{"apisix.core.json.array_mt", nil, a.arrayMeta, "`cjson.array_mt`"},
		{"apisix.core.schema.check(schema, value)", nil, checkSchema, "Fills in defaults and validates, by JSON Schema draft 7: true, or false and a message"},
		{"apisix.core.schema.TYPE_CONSUMER", nil, constants{"TYPE_CONSUMER": 1, "TYPE_METADATA": 2}, "For `check_schema`, which never gets one of them"},
		{"apisix.core.ctx.register_var(name, getter, options)", nil, registerVariable, "Adds a variable to `ctx.var`, for code only"},
		{"apisix.core.lrucache.new(options)", nil, newCache, "A function `(key, version, create, ...)` that [caches](#caches) what `create` returns"},
		{"apisix.core.lrucache.global(key, version, create, ...)", nil, globalCache, "One such function, with 1,024 entries for an hour"},
		{"apisix.core.lrucache.plugin_ctx(cache, ctx, key, create, ...)", nil, pluginCache, "Calls one with a key for the route, the plugin's configuration and the consumer"},
		{"apisix.core.table.new()", nil, notNil(0, notNil(1, newTable)), "An empty table. `core.table` also has all functions of `table`."},
		{"apisix.core.table.clear(t)", nil, clearTable, "Removes all keys"},
		{"apisix.core.table.clone(t)", nil, cloneTable, "A shallow copy"},
		{"apisix.core.table.deepcopy(t)", nil, deepCopy, "A deep copy"},
		{"apisix.core.table.nkeys(t)", nil, countKeys, "The number of keys"},
		{"apisix.core.table.isempty(t)", nil, isEmpty, "Whether a table has no key"},
		{"apisix.core.table.isarray(t)", nil, isArray, "Whether all keys are positive integers"},
		{"apisix.core.table.insert_tail(t, ...)", nil, insertTail, "Appends values"},
		{"apisix.core.table.array_find(t, value)", nil, arrayFind, "The index of a value, or nil"},
		{"apisix.core.table.try_read_attr(t, ...)", nil, tryReadAttribute, "The value at a path of keys, or nil"},
		{"apisix.core.string.find(text, part, from)", nil, findPlain, "Finds plain text. `core.string` also has the other functions of `string`."},
		{"apisix.core.string.has_prefix(text, prefix)", nil, affixTest(strings.HasPrefix), "Whether a text begins with another"},
		{"apisix.core.string.has_suffix(text, suffix)", nil, affixTest(strings.HasSuffix), "Whether a text ends with another"},
		{"apisix.core.string.rfind_char(text, char, from)", nil, findLastByte, "The last index of a byte, or nil"},
		{"apisix.core.string.encode_args(t)", nil, encodeArguments, "As `ngx.encode_args`"},
		{"apisix.core.string.decode_args(query)", nil, decodeArguments, "As `ngx.decode_args`"},
		{"apisix.core.utils.resolve_var(template, variables, escape)", nil, resolveVariables, "Replaces `$name`, `${name}` and `${name ?? default}` from a table such as `ctx.var`; also gives nil and the number of values. `\\$` stays as it is."},

		{"resty.http.new()", nil, newClient, "A client"},
		{"resty.http:request_uri(url, options)", inAccess, requestURI, "A table with `status`, `reason`, `headers` and `body`, or nil and a message. The options are `method`, `path`, `query`, `headers`, `body` and `ssl_verify`."},
		{"resty.http:connect(options)", inAccess, connect, "Sets where `request` goes: `scheme`, `host`, `port` and `ssl_verify`, or a host and a port as arguments. **A failure to connect is the error of `request`.**"},
		{"resty.http:ssl_handshake(session, name, verify)", inAccess, sslHandshake, "Uses TLS after `connect(host, port)`. Unlike nginx, it verifies the certificate unless `verify` is `false`."},
		{"resty.http:request(options)", inAccess, sendRequest, "As `request_uri`, but the result has `:read_body()` and `body_reader(size)` in place of `body`. The whole response has arrived by then."},
		{"resty.http:parse_uri(url, query_in_path)", nil, parseURI, "A list of the scheme, host, port, path and query, or nil and a message"},
		{"resty.http:set_timeout(ms)", nil, setTimeouts, "Limits the time of a whole call"},
		{"resty.http:set_timeouts(connect, send, read)", nil, setTimeouts, "Limits it to the sum"},
		{"resty.http:set_keepalive()", nil, disconnect, "Ends what `connect` began. The data plane manages the connections."},
		{"resty.http:close()", nil, disconnect, "The same"},
		{"resty.http:get_reused_times()", nil, returns(0.0), "0"},
		{"resty.sha256:new()", nil, newSHA256, "A SHA-256 digest"},
		{"resty.sha256:update(text)", nil, hashUpdate, "Adds to it"},
		{"resty.sha256:final()", nil, hashFinal, "The digest as bytes"},
		{"resty.sha256:reset()", nil, hashReset, "Begins again"},
		{"resty.hmac:new(key, algorithm)", nil, newHMACObject, "An HMAC, by default with MD5"},
		{"resty.hmac:update(text)", nil, hashUpdate, "Adds to it"},
		{"resty.hmac:final(text, hex)", nil, hashFinal, "The HMAC as bytes, or in hexadecimal"},
		{"resty.hmac:reset()", nil, hashReset, "Begins again"},
		{"resty.hmac.ALGOS.MD5", nil, constants{"MD5": md5.Size, "SHA1": sha1.Size, "SHA256": sha256.Size, "SHA512": sha512.Size}, "Algorithms"},
		{"resty.string.to_hex(bytes)", nil, toHex, "Encodes as hexadecimal"},
		{"resty.jwt:load_jwt(token)", nil, loadJWT, "A table with `valid`, `header` and `payload`. **It verifies nothing.**"},
		{"resty.jwt:verify(key, token, claims)", nil, verifyJWT, "The same with `verified` and `reason`. The key is a secret, or a public key or certificate in PEM. `exp` and `nbf` are always checked; `claims` may have a function for each claim, and `lifetime_grace_period`."},
		{"resty.jwt:verify_jwt_obj(key, loaded, claims)", nil, verifyJWTObject, "Verifies the result of `load_jwt`"},
		{"resty.jwt:sign(key, token)", inRequest, signJWT, "Signs a table with `header` and `payload`, or throws one with `reason`. The key is a secret, or a private key in PEM of up to 4096 bits. `header.alg` is one of HS, RS, PS and ES with 256, 384 or 512, or EdDSA."},
		{"resty.cookie:new()", inRequest, newCookieJar, "The request's cookies"},
		{"resty.cookie:get(name)", nil, getCookie, "The last cookie of a name, or nil; also a message if the request has no cookies"},
		{"resty.cookie:get_all()", nil, allCookies, "A table of them, or nil and a message"},
		{"resty.cookie:get_cookie_size()", nil, cookieSize, "The length of the header"},
		{"resty.cookie:set(cookie)", inRequest, setCookie, "Adds a `Set-Cookie` header with `key`, `value`, `expires`, `max_age`, `domain`, `path`, `secure`, `httponly`, `samesite`, `partitioned` and `extension`"},
		{"resty.cookie.get_cookie_string(cookie)", nil, cookieString, "The value of that header"},
		{"resty.jit-uuid.generate_v4()", nil, randomUUID, "An unpredictable UUID. Calling the module does the same."},
		{"resty.jit-uuid.generate_v3(namespace, name)", nil, namedUUID(uuid.NewMD5), "The UUID of a name by MD5, or nil and a message"},
		{"resty.jit-uuid.generate_v5(namespace, name)", nil, namedUUID(uuid.NewSHA1), "The same by SHA-1"},
		{"resty.jit-uuid.is_valid(text)", nil, isUUID, "Whether a value is a UUID with dashes"},
		{"resty.jit-uuid.seed(seed)", nil, seedUUID, "Has no effect"},
	}
	for level, name := range []string{"stderr", "emerg", "alert", "crit", "error", "warn", "notice", "info", "debug"} {
		all = append(all, member{"apisix.core.log." + name + "(...)", nil, logAt(level), "Logs at this level"})
	}
	all = append(all, a.jsonMembers("cjson", encodeJSON, decodeJSON, "an error")...)
	return append(all, a.jsonMembers("cjson.safe", safely(encodeJSON), safely(decodeJSON), "nil and a message")...)
}

func (a *API) jsonMembers(module string, encode, decode native, failure string) []member {
	return []member{
		{module + ".encode(value)", nil, encode, "JSON, or " + failure},
		{module + ".decode(text)", nil, decode, "The value, or " + failure},
		{module + ".new()", nil, func(*Request, values) values { return values{a.named[module]} }, "The module itself. Settings hold for all JSON of the request."},
		{module + ".null", nil, a.null, "`ngx.null`"},
		{module + ".empty_array", nil, a.emptyArray, "Is encoded as `[]`"},
		{module + ".array_mt", nil, a.arrayMeta, "The metatable of a table that is encoded as an array"},
		{module + ".empty_array_mt", nil, a.emptyArrayMeta, "The same while the table is empty"},
		{module + ".encode_empty_table_as_object(on)", nil, jsonOption(func(o *jsonOptions) *bool { return &o.emptyAsArray }, true), "On by default"},
		{module + ".encode_escape_forward_slash(on)", nil, jsonOption(func(o *jsonOptions) *bool { return &o.escapeSlash }, false), "Off by default, as in APISIX"},
		{module + ".decode_array_with_array_mt(on)", nil, jsonOption(func(o *jsonOptions) *bool { return &o.plainArrays }, true), "On by default, as in APISIX"},
	}
}
