package apisixapi

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/grpc"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/server/internal/httpapi"
)

// api holds what all requests share.
type api struct {
	conn    grpc.ClientConnInterface
	admin   musterv1.AdminServiceClient
	access  musterv1.AccessServiceClient
	fleet   musterv1.FleetServiceClient
	plugins []plugin.Plugin
	series  *allSeries
}

// New returns a handler that serves the paths under /api/ and /apisix/ by calling conn, and passes all
// others to next.
func New(conn grpc.ClientConnInterface, next http.Handler) http.Handler {
	a := &api{
		conn: conn, admin: musterv1.NewAdminServiceClient(conn), access: musterv1.NewAccessServiceClient(conn),
		fleet: musterv1.NewFleetServiceClient(conn), plugins: plugin.Set().All(), series: newAllSeries(),
	}
	byPath := map[string][]route{"/": nil}
	for _, r := range routes() {
		byPath[r.path] = append(byPath[r.path], r)
	}
	mux := http.NewServeMux()
	for pattern, routes := range byPath {
		mux.Handle(strings.Replace(pattern, "{path}", "{path...}", 1), a.handler(routes))
	}
	unknown := a.handler(nil)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// a7 doubles the first slash if the server's URL ends with one.
		trimmed := "/" + strings.Trim(r.URL.EscapedPath(), "/")
		switch {
		case !strings.HasPrefix(trimmed, "/api/") && !strings.HasPrefix(trimmed, "/apisix/"):
			next.ServeHTTP(w, r)
		case path.Clean(trimmed) != trimmed: // the mux would redirect the request to another object
			unknown.ServeHTTP(w, r)
		default:
			r = r.Clone(r.Context())
			r.URL.RawPath = trimmed
			r.URL.Path, _ = url.PathUnescape(trimmed) // EscapedPath is always valid
			mux.ServeHTTP(w, r)
		}
	})
}

// tool is a client that lacks fields which others have.
type tool int

const (
	otherTool tool = iota
	adc            // with its backend api7ee
	adcAPISIX      // with its backend apisix
	a7
)

func (t tool) isADC() bool { return t == adc || t == adcAPISIX }

// toolOf recognizes the tools by the default User-Agent of their HTTP libraries. They send none of their own.
func toolOf(r *http.Request, api7 bool) tool {
	switch library, _, _ := strings.Cut(r.UserAgent(), "/"); {
	case library == "axios" && api7:
		return adc
	case library == "axios":
		return adcAPISIX
	case library == "Go-http-client" && api7:
		return a7
	}
	return otherTool
}

// call is one authenticated request.
type call struct {
	*api
	w     http.ResponseWriter
	r     *http.Request
	query url.Values
	body  []byte // valid JSON, for the methods that have one
	group string // id or name
	api7  bool   // whether the request names its group
	tool  tool
}

// reply is a successful response.
type reply struct {
	status int
	body   any
}

// object is a JSON object.
type object = map[string]any

func ok(body any) (reply, error) { return reply{http.StatusOK, body}, nil }

// handler serves the methods of one path.
func (a *api) handler(routes []route) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := &call{api: a, w: w, r: r}
		out, err := c.serve(httpapi.Outgoing(r), routes)
		if err != nil {
			out = c.failed(err)
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(out.status)
		enc := json.NewEncoder(w)
		enc.SetEscapeHTML(false)
		_ = enc.Encode(out.body) // fails only if the client is gone
	})
}

func (c *call) serve(ctx context.Context, routes []route) (reply, error) {
	if err := httpapi.Authenticate(c.conn, c.r); err != nil {
		return reply{}, err
	}
	i := slices.IndexFunc(routes, func(r route) bool { return r.method == c.r.Method })
	if len(routes) == 0 {
		return reply{}, absent(c.r)
	} else if i < 0 {
		for _, r := range routes {
			c.w.Header().Add("Allow", r.method)
		}
		return reply{}, fail(http.StatusMethodNotAllowed, "this path supports only %s", strings.Join(c.w.Header().Values("Allow"), ", "))
	}
	if err := c.readQuery(routes[i].params); err != nil {
		return reply{}, err
	}
	if routes[i].body != nil {
		var err error
		if c.body, err = httpapi.ReadBody(c.w, c.r); err != nil {
			return reply{}, err
		}
		if err := httpapi.CheckQuota(c.conn, c.r, c.group, c.body); err != nil {
			return reply{}, err
		}
		if err := json.Unmarshal(c.body, new(json.RawMessage)); err != nil {
			return reply{}, invalid("the request body is not valid JSON: %v", err)
		}
	}
	return routes[i].serve(c, ctx)
}

// readQuery rejects the parameters that a route would ignore, and selects the group and the dialect.
func (c *call) readQuery(known []string) (err error) {
	if c.query, err = url.ParseQuery(c.r.URL.RawQuery); err != nil {
		return invalid("the query is not valid: %v", err)
	}
	if query, _ := url.QueryUnescape(c.r.URL.RawQuery); !utf8.ValidString(query) || !utf8.ValidString(c.r.URL.Path) { // gRPC cannot send it
		return invalid("the URL is not valid UTF-8")
	}
	for _, name := range slices.Sorted(maps.Keys(c.query)) {
		_, isLabel := labelParam(name)
		switch {
		case name == "ttl":
			return invalid("ttl is not supported: objects do not expire; delete the object when it is no longer needed")
		case !slices.Contains(known, name) && (!isLabel || !slices.Contains(known, "label")):
			return invalid("unknown query parameter %.64q; this request accepts: %s", name, cmp.Or(strings.Join(known, ", "), "none"))
		case len(c.query[name]) > 1:
			return invalid("the query parameter %.64q is given more than once", name)
		}
	}
	c.group = "default"
	if c.api7 = c.query.Has(groupParam); c.api7 {
		c.group = c.query.Get(groupParam)
	}
	c.tool = toolOf(c.r, c.api7)
	if c.group == "" { // an unset shell variable must not select the default group
		return invalid("%s is empty; give the id or name of a group", groupParam)
	}
	return nil
}

// flag reads a boolean query parameter.
func (c *call) flag(name string) (bool, error) {
	value := cmp.Or(c.query.Get(name), "false")
	if value != "true" && value != "false" {
		return false, invalid("%s must be true or false", name)
	}
	return value == "true", nil
}

// absent is the error for a path that muster does not have.
func absent(r *http.Request) error {
	const secrets = "secret providers are configured on the servers; use secret managers (docs/operate/secrets.md#secret-managers)"
	const templates = "service templates and publishing are not supported; write to /apisix/admin/services of each group, and use `muster history` and `muster rollback` for versions"
	for prefix, alternative := range map[string]string{
		"/apisix/admin/protos":           "protos are not supported, because there is no grpc-transcode; proxy gRPC with an upstream whose scheme is grpc",
		"/apisix/admin/secrets":          secrets,
		"/apisix/admin/secret_providers": secrets,
		"/apisix/admin/schema":           "this path is not supported; use /apisix/admin/configs/validate, /apisix/admin/plugins/NAME or `muster explain`",
		"/api/services":                  templates,
		"/api/tokens":                    "tokens are API keys; use `muster api-key create` or /v1/api-keys",
		"/api/login":                     "there are no passwords; send an API key in X-API-KEY",
		"/api/users":                     "users come from an identity provider; see docs/operate/access.md",
	} {
		if strings.HasPrefix(r.URL.Path+"/", prefix+"/") {
			// a7 tolerates both statuses, and prints the message of a 400 only.
			if r.Method != http.MethodGet || toolOf(r, true) == a7 {
				return invalid("%s", alternative)
			}
			return fail(http.StatusNotFound, "%s", alternative)
		}
	}
	return fail(http.StatusNotFound, "there is no path %.200q; /openapi.yaml lists the paths", r.URL.Path)
}
