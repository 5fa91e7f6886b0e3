package code

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/extension/internal/rewrite"
	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/luaapi"
)

func (r *request) Variable(name string) (value string, known bool) {
	if at := slices.Index(codeconfig.Variables(), name); at >= 0 {
		values := strings.SplitN(r.current.Header.Get(codeconfig.VariablesHeader), "\t", len(codeconfig.Variables()))
		if at >= len(values) { // empty values at the end lose their tabs
			return "", values[0] != ""
		}
		return values[at], values[0] != ""
	}
	r.readPath = r.readPath || slices.Contains([]string{"uri", "request_uri", "request", "upstream_uri", luaapi.ClientPath}, name)
	chosenPath := r.current.Header.Get(codeconfig.PathHeader)
	switch name {
	case "uri":
		if r.call.AfterRewrite && !r.execution.Rewrite.Original && chosenPath == "" {
			return r.rewrittenPath()
		}
	case "upstream_uri":
		return r.upstreamURI()
	case luaapi.ClientPath:
		return r.current.Var("uri"), true
	case luaapi.ClientMethod:
		return r.clientMethod(), true
	case "request_uri":
		return r.target, true
	case "request_time":
		return strconv.FormatFloat(time.Since(r.began).Seconds(), 'f', 3, 64), true
	case "request_id":
		return r.requestID(), true
	case "request":
		protocol, _ := r.Variable("server_protocol")
		return r.clientMethod() + " " + r.target + " " + protocol, true
	}
	x := catalog.Exchange{
		Method: r.current.Method, Scheme: r.current.Scheme, Host: r.current.Host, Query: r.current.Query, Consumer: r.current.Consumer(),
		Path: cmp.Or(chosenPath, r.current.Path), Client: r.current.Client.String(),
		Machine: r.execution.runtime.machine, Start: r.Now(),
	}
	v := catalog.VariableNamed(name)
	return v.Value(&x), v.Name != ""
}

// requestID returns X-Request-Id, or else a random id in nginx's form.
func (r *request) requestID() string {
	if id := cmp.Or(r.current.Header.Get("X-Request-Id"), r.id); id != "" {
		return id
	}
	var random [16]byte
	_, _ = rand.Read(random[:]) // it never fails
	r.id = hex.EncodeToString(random[:])
	return r.id
}

// clientMethod returns the method before proxy-rewrite.
func (r *request) clientMethod() string {
	return cmp.Or(r.current.Header.Get(codeconfig.MethodHeader), r.current.Method)
}

// rewrittenPath returns nginx's uri after APISIX's proxy-rewrite. That is escaped, and has the query that the plugin adds.
func (r *request) rewrittenPath() (_ string, known bool) {
	rule, err := r.execution.rewriteRule()
	if err != nil {
		return "", false
	}
	target, changed := rule.Target(r.current)
	if !changed {
		target = r.current.Path
	}
	path, query, hasQuery := strings.Cut(target, "?")
	if decoded, err := url.PathUnescape(path); err == nil {
		path = rewrite.EscapeIf(decoded, func(c byte) bool { return c <= ' ' || c >= 0x7f || strings.IndexByte("\"#%<>?\\^`{|}", c) >= 0 })
	}
	if hasQuery {
		path += "?" + query
	}
	return path, true
}

// upstreamURI returns what APISIX's proxy-rewrite stores in upstream_uri, and "" before that.
func (r *request) upstreamURI() (_ string, known bool) {
	if !r.call.AfterRewrite {
		return "", true
	}
	if plugin := r.execution.Rewrite; plugin.Original { // it has the client's spelling
		return r.current.Target, r.current.Target != "" && plugin.URI == "" && plugin.Pairs == nil
	}
	path, known := r.rewrittenPath()
	switch {
	case r.current.Query == "":
		return path, known
	case strings.Contains(path, "?"):
		return path + "&" + r.current.Query, known
	}
	return path + "?" + r.current.Query, known
}
