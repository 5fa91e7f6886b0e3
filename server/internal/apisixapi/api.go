package apisixapi

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/grpc"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/server/internal/httpapi"
	"github.com/musterhq/muster/server/internal/slots"
)

// api holds what all requests share.
type api struct {
	conn    grpc.ClientConnInterface
	admin   musterv1.AdminServiceClient
	access  musterv1.AccessServiceClient
	fleet   musterv1.FleetServiceClient
	plugins []plugin.Plugin
	series  *allSeries
	turns   slots.Pool[groupKey] // one write of a resource at a time
}

var (
	// baseURL matches the beginning of a path below the base URL of a group. Clients double the slash if the URL ends with one.
	baseURL = regexp.MustCompile(`^(/groups/[^/]+)/+`)
	// oldSSLs matches APISIX 2's path of certificates, which one Terraform provider still uses.
	oldSSLs = regexp.MustCompile(`^(/groups/[^/]+/apisix/admin/ssl)(/|$)`)
)

// New returns a handler that serves the paths under /api/, /apisix/ and /groups/ by calling conn, and passes all
// others to next.
func New(conn grpc.ClientConnInterface, next http.Handler) http.Handler {
	a := &api{
		conn: conn, admin: musterv1.NewAdminServiceClient(conn), access: musterv1.NewAccessServiceClient(conn),
		fleet: musterv1.NewFleetServiceClient(conn), plugins: plugin.Set().All(), series: newAllSeries(), turns: slots.Pool[groupKey]{Size: 1},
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
		trimmed := baseURL.ReplaceAllString("/"+strings.Trim(r.URL.EscapedPath(), "/"), "$1/")
		trimmed = oldSSLs.ReplaceAllString(trimmed, "${1}s$2")
		switch {
		case !strings.HasPrefix(trimmed, "/api/") && !strings.HasPrefix(trimmed, "/apisix/") && !strings.HasPrefix(trimmed, "/groups/"):
			next.ServeHTTP(w, r)
		case r.Method == http.MethodHead && baseURL.ReplaceAllString(trimmed, "/")+"/" == adminPath: // APISIX's probe, which needs no key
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
	api7  bool   // whether the request has gateway_group_id
	exact bool   // whether it is below the base URL of a group
	tool  tool   // always otherTool if exact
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
		c := &call{api: a, w: w, r: r, exact: strings.HasPrefix(r.URL.Path, "/groups/")}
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
	who, err := httpapi.Caller(c.conn, c.r)
	if err != nil {
		return reply{}, err
	}
	i := slices.IndexFunc(routes, func(r route) bool { return r.method == c.r.Method })
	if len(routes) == 0 {
		return reply{}, c.absent()
	} else if i < 0 {
		return reply{}, c.notAllowed(routes)
	}
	if err := c.readQuery(routes[i].params); err != nil {
		return reply{}, err
	}
	if err := c.selectGroup(who.GetGrants()); err != nil {
		return reply{}, err
	}
	if routes[i].body != nil {
		if err := c.readBody(routes[i]); err != nil {
			return reply{}, err
		}
	}
	return routes[i].serve(c, ctx)
}
