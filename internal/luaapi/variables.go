package luaapi

import (
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/lua"
)

var (
	// ctxVariables are fields of ctx that have the value of the variable of the same name.
	ctxVariables = []string{"consumer_name", "route_id", "route_name", "service_id", "service_name"}
	// ctxSupplied are the other fields of APISIX's ctx that muster has.
	ctxSupplied = []string{"var", "consumer", "matched_route", "conf_type", "conf_id", "conf_version", "curr_req_matched"}
	// ctxMissing are fields with which APISIX routes a request or names its consumer.
	ctxMissing = []string{
		"balancer_ip", "balancer_port", "consumer_group_id", "consumer_ver", "global_rules", "matched_upstream", "pass_host", "picked_server", "plugins",
		"server_picker", "upstream_conf", "upstream_host", "upstream_id", "upstream_key", "upstream_scheme", "upstream_version",
	}
	// missingVariables are those of the catalog of which Envoy tells its agent nothing.
	missingVariables = []string{
		"balancer_ip", "balancer_port", "body_bytes_sent", "bytes_sent", "request_length", "resp_body", "upstream_addr", "upstream_response_time", "upstream_status",
	}
	// ctxResults are fields that APISIX's plugins leave for others. Code can read them once it has set them itself.
	ctxResults = []string{"external_user", "jwt_auth_payload"}
	// recordFields has the fields of the tables in ctx.
	recordFields = map[string][]string{
		"ctx.consumer":            {"username", "consumer_name", "custom_id", "credential_id"},
		"ctx.matched_route":       {"value"},
		"ctx.matched_route.value": {"id", "name", "service_id", "labels"},
	}
)

// variableGetter is a variable from register_var.
type variableGetter struct {
	function *lua.Function
	cached   bool
}

func (r *Request) context() *lua.Table {
	if r.ctx == nil {
		r.ctx = r.s.NewTable()
		r.ctx.SetMeta(r.api.ctxMeta)
	}
	return r.ctx
}

func (r *Request) ngxContext() lua.Value {
	r.needPhase(inRequest, "ngx.ctx")
	if r.ngxCtx == nil {
		r.ngxCtx = r.s.NewTable()
		r.s.Set(r.ngxCtx, "api_ctx", r.context())
	}
	return r.ngxCtx
}

func (r *Request) setNgxContext(v lua.Value) { r.ngxCtx = r.s.CheckTable(values{v}, 0) }

// ctxField is a field of ctx that code has not set.
func (r *Request) ctxField(key lua.Value) lua.Value {
	name, _ := key.(string)
	switch name {
	case "var":
		return r.api.ctxVar
	case "headers":
		return r.requestHeaders(false)
	case claimsField:
		return nil // see storeClaims
	case "conf_type", "conf_id":
		return r.confName(name == "conf_type")
	case "conf_version":
		return r.confVersion()
	case "curr_req_matched":
		return r.routeMatch()
	case "matched_route":
		var labels lua.Value
		if r.current.plugin.route != nil {
			labels = r.routeLabels()
		}
		route := r.record("ctx.matched_route.value", r.variable("route_id"), r.variable("route_name"), r.variable("service_id"), labels)
		return r.record("ctx.matched_route", route)
	case "consumer":
		consumer := r.variable("consumer_name")
		if consumer == nil {
			return nil
		}
		return r.record("ctx.consumer", consumer, consumer, r.variable("http_x_consumer_custom_id"), r.variable("http_x_credential_identifier"))
	}
	if slices.Contains(ctxVariables, name) {
		return r.variable(name)
	}
	if slices.Contains(ctxMissing, name) || slices.Contains(ctxResults, name) {
		r.unsupported("ctx." + name)
	}
	return nil
}

// record returns a table with the values of its recordFields, which may be nil. APISIX's has more fields.
func (r *Request) record(name string, fields ...lua.Value) *lua.Table {
	t := r.s.NewTable()
	for i, key := range recordFields[name] {
		r.s.Set(t, key, fields[i])
	}
	t.SetMeta(r.api.recordMetas[name])
	t.Seal()
	return t
}

func newRecordMetas() map[string]*lua.Table {
	metas := map[string]*lua.Table{}
	for name, fields := range recordFields {
		metas[name] = proxy{get: func(r *Request, key lua.Value) lua.Value {
			switch field := r.s.ToString(key); {
			case !slices.Contains(fields, field):
				r.unsupported(name + "." + field)
			case field == "labels":
				return r.routeLabels()
			}
			return nil
		}}.meta(nil)
	}
	return metas
}

func isReadOnlyField(name string) bool {
	return slices.Contains(ctxVariables, name) || slices.Contains(ctxSupplied, name) || slices.Contains(ctxMissing, name)
}

func setCtxField(r *Request, args values) values {
	if name, _ := lua.Arg(args, 1).(string); isReadOnlyField(name) {
		r.abort("code cannot set ctx.%s", name)
	}
	r.s.Set(r.s.CheckTable(args, 0), lua.Arg(args, 1), lua.Arg(args, 2))
	return nil
}

// isVariable reports whether ngx.var can give a name.
func isVariable(name string) bool {
	name = strings.ToLower(name)
	return name == "content_type" || name == "content_length" || (!slices.Contains(missingVariables, name) && catalog.VariableNamed(name).Name != "" && !strings.HasPrefix(name, "exact_"))
}

func (r *Request) ngxVariable(key lua.Value) lua.Value {
	r.needPhase(inRequest, "ngx.var")
	name := r.text(values{key}, 0)
	if v, found := r.assigned[name]; found && name == "upstream_uri" {
		return v
	}
	return r.variable(name)
}

// variable gives what nginx does.
func (r *Request) variable(name string) lua.Value {
	name = strings.ToLower(name)
	if header, is := strings.CutPrefix(name, "http_"); is && header != "host" {
		return r.headerVariable(r.host.Header(), header)
	}
	if header, is := strings.CutPrefix(name, "sent_http_"); is {
		return r.headerVariable(r.responseHeaders(), header)
	}
	if header, is := strings.CutPrefix(name, "upstream_http_"); is {
		return r.headerVariable(r.host.UpstreamHeader(), header)
	}
	if wanted, is := strings.CutPrefix(name, "arg_"); is {
		for argument := range strings.SplitSeq(r.query(), "&") {
			if key, value, found := strings.Cut(argument, "="); found && strings.EqualFold(key, wanted) {
				return value
			}
		}
		return nil
	}
	if wanted, is := strings.CutPrefix(name, "cookie_"); is {
		for key, value := range catalog.RawCookies(r.cookies()) {
			if strings.EqualFold(key, wanted) {
				return value
			}
		}
		return nil
	}
	switch name {
	case "content_type", "content_length":
		return r.headerVariable(r.host.Header(), name)
	case "request_body":
		return r.requestBody()
	case "status":
		return strconv.Itoa(1000 + r.response.Status)[1:]
	}
	if !isVariable(name) && name != "upstream_uri" {
		r.unsupported("the variable " + name)
	}
	return r.hostVariable(name)
}

func (r *Request) hostVariable(name string) lua.Value {
	r.s.Step(16)
	value, known := r.host.Variable(name)
	switch {
	case !known:
		r.abort("the variable %s is not available in %s", name, r.phase)
	case value == "" && name != "is_args" && name != "upstream_uri":
		return nil
	}
	r.write(len(value))
	return value
}

func (r *Request) cookies() []string {
	lines := r.host.Header()["Cookie"]
	for _, line := range lines {
		r.s.Step(len(line))
	}
	return lines
}

func (r *Request) setNgxVariable(key, v lua.Value) {
	r.needPhase(inAccess, "an assignment to a variable")
	name, value := r.text(values{key}, 0), r.s.OptString(values{nil, v}, 1, "")
	switch name {
	case "args":
		r.setQuery(value)
	case "upstream_uri":
		path, query, _ := strings.Cut(value, "?")
		r.setPath(r.escape(path, isURIByte))
		r.setQuery(query)
		r.assign(name, value)
	default:
		r.abort("code cannot set the variable %s; it can set args and upstream_uri, and names of its own in ctx.var", name)
	}
}

func (r *Request) assign(name string, v lua.Value) {
	r.s.Alloc(variableBytes)
	if r.assigned == nil {
		r.assigned = map[string]lua.Value{}
	}
	r.assigned[name] = v
}

// ctxVariable differs from ngx.var as APISIX's does: it decodes arguments, takes the last cookie of a name, and keeps the client's
// path and method.
func (r *Request) ctxVariable(key lua.Value) (v lua.Value) {
	name := r.text(values{key}, 0)
	if v, found := r.assigned[name]; found {
		return v
	}
	if getter, found := r.getters[name]; found {
		if v = lua.Arg(r.s.Call(getter.function, r.context()), 0); v != nil && getter.cached {
			r.assign(name, v)
		}
		return v
	}
	switch assigns := r.current.plugin.assigns; {
	case name == "uri":
		return r.hostVariable(ClientPath)
	case name == "request_uri":
		return r.decodedTarget()
	case name == "request_method":
		return r.hostVariable(ClientMethod)
	case isOwnVariable(name) && !strings.HasPrefix(name, "post_arg_") && assigns != nil && assigns(name):
		return nil
	}
	if wanted, is := strings.CutPrefix(name, "cookie_"); is {
		for key, value := range catalog.RawCookies(r.cookies()) {
			if key == wanted {
				v = value
			}
		}
		return v
	}
	if wanted, is := strings.CutPrefix(name, "arg_"); is {
		v = r.decodeArguments(r.query()).Get(wanted)
	} else if wanted, is := strings.CutPrefix(name, "post_arg_"); !is {
		return r.variable(name)
	} else if kind, _ := r.variable("content_type").(string); strings.HasPrefix(kind, "application/x-www-form-urlencoded") {
		v = getPostArguments(r, nil)[0].(*lua.Table).Get(wanted)
	}
	if list, is := v.(*lua.Table); is {
		return list.Get(1.0)
	}
	return v
}

// decodedTarget returns the client's decoded path with its query, which APISIX puts into ctx.var.request_uri.
func (r *Request) decodedTarget() string {
	path, _ := r.hostVariable(ClientPath).(string)
	target, _ := r.hostVariable("request_uri").(string)
	_, query, _ := strings.Cut(target, "?")
	if query == "" {
		return path
	}
	return path + "?" + query
}

// isOwnVariable reports whether code can give ctx.var a name. APISIX would show a change of the others to
// its plugins, or route by it.
func isOwnVariable(name string) bool {
	return !isVariable(name) && !strings.HasPrefix(name, "upstream_") && name != "consumer_group_id"
}

func (r *Request) setCtxVariable(key, v lua.Value) {
	name := r.text(values{key}, 0)
	switch {
	case isOwnVariable(name):
		r.assign(name, v)
	case !strings.HasPrefix(name, "http_"):
		r.setNgxVariable(key, v)
	case v != nil && v != r.variable(name):
		// Code refreshes APISIX's cache of a header in this way, which muster does not need.
		r.abort("code cannot set the variable %s; set the header with core.request.set_header", name)
	}
}

func registerVariable(r *Request, args values) values {
	name, getter := r.text(args, 0), variableGetter{r.s.CheckFunction(args, 1), true}
	if !isOwnVariable(name) {
		r.abort("register_var cannot replace the variable %s", name)
	}
	if options, is := lua.Arg(args, 2).(*lua.Table); is {
		getter.cached = !lua.Truthy(options.Get("no_cacheable"))
	}
	r.s.Alloc(variableBytes)
	if r.getters == nil {
		r.getters = map[string]variableGetter{}
	}
	r.getters[name] = getter
	return nil
}

func variableText(name string) native {
	return func(r *Request, _ values) values {
		text, _ := r.variable(name).(string)
		return values{text}
	}
}

func startTime(r *Request, _ values) values {
	elapsed, _ := lua.ToNumber(r.variable("request_time"))
	return values{float64(r.now().UnixMilli())/1000 - elapsed}
}

func variableNumber(name, prefix string) native {
	return func(r *Request, _ values) values {
		text, _ := r.variable(name).(string)
		if number, ok := lua.ToNumber(strings.TrimPrefix(text, prefix)); ok {
			return values{number}
		}
		return values{nil}
	}
}
