package gateway

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	celv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/filters/cel/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"

	"github.com/musterhq/muster/internal/openid"
	"github.com/musterhq/muster/wire"
)

// reply is a response that the gateway itself makes. It is shared and must not be modified.
type reply struct {
	status    int
	body      string
	header    http.Header
	closing   bool // close the connection afterwards
	preflight bool // the cors filter answers a preflight
	// What the access log says of it.
	reason, flags string
}

// denial is the response when an RBAC policy denies whose name has a prefix.
type denial struct {
	policies string
	status   int
	body     string
	texts    bool // the route's texts of refusals replace body
}

// Filters of mappers: for policies by their names, and for what the route has a text for.
var (
	denialExpression = regexp.MustCompile(`^response\.code_details\.startsWith\('rbac_access_denied_matched_policy\[([^']+)'\)$`)
	textExpression   = " || response.code_details in xds.route_metadata.filter_metadata['" + wire.RefusalTexts + "']"
)

// setReplies supports the mappers that the compiler writes: a body for the 404 of a missing
// cluster, and responses to refusals.
func (c *filterChain) setReplies(m *hcmv3.LocalReplyConfig) error {
	for i, r := range m.GetMappers() {
		both := r.GetFilter().GetAndFilter().GetFilters()
		if len(both) == 2 && slices.Equal(both[0].GetResponseFlagFilter().GetFlags(), []string{"NC"}) &&
			both[1].GetStatusCodeFilter().GetComparison().GetValue().GetDefaultValue() == http.StatusNotFound && r.GetStatusCode() == nil {
			c.notFound = dataOf(r.GetBody())
			continue
		}
		cel := &celv3.ExpressionFilter{}
		if f := r.GetFilter().GetExtensionFilter().GetTypedConfig(); f.MessageIs(cel) {
			if err := f.UnmarshalTo(cel); err != nil {
				return fmt.Errorf("mappers[%d]: %w", i, err)
			}
		}
		if cel.GetExpression() == wire.BreakerExpression {
			c.brokenStatus = int(r.GetStatusCode().GetValue())
			continue
		}
		switch cel.GetExpression() {
		case openid.NoIDTokenExpression, openid.ExpiredIDTokenExpression:
			continue // loginFilter admits no refresh without a new ID token
		case openid.EndedExpression:
			continue // see exchange.denied
		case openid.StaleWithSessionExpression:
			continue // see staleCallback
		case openid.StaleExpression:
			c.stalePage = dataOf(r.GetBodyFormatOverride().GetTextFormatSource())
			continue
		}
		if len(r.GetHeadersToAdd()) > 0 {
			return fmt.Errorf("mappers[%d].headers_to_add: is not supported", i)
		}
		expression, texts := strings.CutSuffix(cel.GetExpression(), textExpression)
		policies := denialExpression.FindStringSubmatch(expression)
		format := dataOf(r.GetBodyFormatOverride().GetTextFormatSource())
		if policies == nil || format != "" && format != wire.RefusalText && format != wire.BytewiseRefusalText {
			return fmt.Errorf("mappers[%d]: only a body for the response flag NC and the status 404, and responses to refusals are supported", i)
		}
		d := denial{policies: policies[1], status: http.StatusForbidden, body: dataOf(r.GetBody()), texts: format != ""}
		if r.GetStatusCode() != nil {
			d.status = int(r.GetStatusCode().GetValue())
		}
		c.denials = append(c.denials, d)
		c.texts = c.texts || texts
	}
	return nil
}

// denied is the reply of RBAC. policy is the one that denies, nil if none allows.
func (x *exchange) denied(policy *rbacPolicy) *reply {
	if policy == nil {
		return &reply{status: http.StatusForbidden, body: "RBAC: access denied", reason: "rbac_access_denied_matched_policy[none]"}
	}
	r := &reply{status: http.StatusForbidden, body: "RBAC: access denied", reason: "rbac_access_denied_matched_policy[" + policy.name + "]"}
	if policy.name == openid.EndedPolicy {
		cookies, _ := x.headerValue(headerName(openid.CookiesHeader))
		x.restorePath()
		return redirectTo(x.scheme+"://"+x.host+x.fullPath(), r.reason, []string{
			cookies + "session" + openid.Deleted, cookies + "refresh" + openid.Deleted, cookies + "id" + openid.Deleted,
		})
	}
	for _, d := range x.chain.denials {
		if !strings.HasPrefix(policy.name, d.policies) {
			continue
		}
		r.status, r.body = d.status, d.body
		if d.texts {
			own, _ := x.route.refusalText(policy.name)
			_, object, found := strings.Cut(policy.name, "{")
			if found {
				own = "{" + object
			}
			r.body = own
		}
		break
	}
	return r
}

// noHost is the reply to a request for which the cluster has no host.
func (x *exchange) noHost() *reply {
	r := &reply{status: http.StatusServiceUnavailable, body: "no healthy upstream", reason: "no_healthy_upstream", flags: "UH"}
	if _, broken := x.route.refusalText(wire.BreakerKey); broken && x.chain.brokenStatus != 0 {
		r.status, r.body = x.chain.brokenStatus, ""
	}
	return r
}

// badRequest answers a request that is not valid HTTP.
var badRequest = &reply{status: http.StatusBadRequest, body: "Bad Request", closing: true, reason: "http1.codec_error", flags: "DPE"}

// answer sends a reply. As in Envoy, the header changes of the route and the filters apply.
func (x *exchange) answer(r *reply) {
	if x.route != nil && x.chain.texts {
		if text, ok := x.route.refusalText(r.reason); ok {
			own := *r
			own.body, r = text, &own
		}
	}
	if isGRPC(x.in.Header.Get("Content-Type")) {
		r = r.forGRPC()
	}
	h := x.w.Header()
	for name, values := range r.header {
		h[name] = values
	}
	x.status = r.status
	if r.reason != "" {
		x.reason, x.flags = r.reason, r.flags
	}
	// As in Envoy, a filter's refusal has the headers of a route that leads to upstreams, not of
	// one that answers itself, and a preflight's answer has neither.
	if x.routing || x.route != nil && x.route.forward != nil && !r.preflight {
		x.routeResponse(h)
	}
	if r.body != "" {
		if _, ok := h["Content-Type"]; !ok {
			h["Content-Type"] = []string{"text/plain"}
		}
	} else {
		if _, ok := h["Content-Type"]; !ok {
			h["Content-Type"] = nil // or net/http guesses one
		}
	}
	if r.status >= 200 && r.status != http.StatusNoContent && r.status != http.StatusNotModified {
		h["Content-Length"] = []string{strconv.Itoa(len(r.body))}
	}
	if (r.closing || x.cut.Load() || x.restTooLong()) && x.in.ProtoMajor == 1 { // other requests share an HTTP/2 connection
		h["Connection"] = []string{"close"}
	}
	x.filterResponse(h)
	body := r.body
	if x.newBody != nil {
		body = *x.newBody
	}
	x.writeHead()
	x.writeBody(body)
}

// writeHead sends the status and the headers. Over HTTP/2 net/http turns `Connection: close` into GOAWAY.
func (x *exchange) writeHead() {
	if x.on.leaving() {
		x.w.Header()["Connection"] = []string{"close"}
	}
	x.w.WriteHeader(x.status)
}

// writeBody sends a body that the gateway made.
func (x *exchange) writeBody(body string) {
	if x.method != http.MethodHead && body != "" {
		n, _ := io.WriteString(x.w, body) // the client may be gone
		x.sent += int64(n)
	}
}

// routeResponse applies the header changes of route, virtual host and route configuration
// to a response.
func (x *exchange) routeResponse(h http.Header) {
	if x.route == nil {
		return
	}
	if w := x.cluster.weighted; w != nil {
		w.onResponse.apply(x, h, h)
	}
	x.route.onResponse.apply(x, h, h)
	x.vhost.onResponse.apply(x, h, h)
	x.routeConfig.onResponse.apply(x, h, h)
}

// filterResponse passes the headers of a response through the filters, the last first.
func (x *exchange) filterResponse(h http.Header) {
	for i := len(x.active) - 1; i >= 0; i-- {
		x.active[i].response(x, h)
	}
}

func isGRPC(contentType string) bool {
	const grpc = "application/grpc"
	return strings.HasPrefix(contentType, grpc) && (len(contentType) == len(grpc) || contentType[len(grpc)] == '+')
}

// forGRPC returns the reply for a gRPC client: status 200, no body, and the gRPC status in
// the headers.
func (r *reply) forGRPC() *reply {
	h := r.header.Clone()
	if h == nil {
		h = http.Header{}
	}
	h["Content-Type"] = []string{"application/grpc"}
	h["Grpc-Status"] = []string{strconv.Itoa(grpcStatus(r.status))}
	if r.body != "" {
		h["Grpc-Message"] = []string{grpcMessage(r.body)}
	}
	return &reply{status: http.StatusOK, header: h, closing: r.closing, reason: r.reason, flags: r.flags}
}

// grpcStatus maps an HTTP status to a gRPC status, as the gRPC specification does.
func grpcStatus(status int) int {
	switch status {
	case http.StatusBadRequest:
		return 13 // INTERNAL
	case http.StatusUnauthorized:
		return 16 // UNAUTHENTICATED
	case http.StatusForbidden:
		return 7 // PERMISSION_DENIED
	case http.StatusNotFound:
		return 12 // UNIMPLEMENTED
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return 14 // UNAVAILABLE
	}
	return 2 // UNKNOWN
}

// grpcMessage percent-encodes a text for grpc-message.
func grpcMessage(s string) string {
	var b strings.Builder
	for i := range len(s) {
		if c := s[i]; c >= ' ' && c <= '~' && c != '%' {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "%%%02X", c)
		}
	}
	return b.String()
}
