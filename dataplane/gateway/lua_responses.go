package gateway

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/wire"
)

// responseChange does what the script behind wire.ResponsesScript does: it gives responses
// another status and body.
type responseChange struct {
	status int     // 0 for the response's own
	body   *string // nil for the response's own
	// when has the first and the last status of each range that the change applies to; nil for all.
	when []int
	// headers are "-" (remove), "=" (set) or "+" (add) and a name. Private headers hold the values.
	headers []string
}

func newResponseChange(settings *structpb.Struct) (*responseChange, error) {
	c := &responseChange{}
	for name, v := range settings.GetFields() {
		text := v.GetStringValue()
		switch name {
		case "status":
			status, err := strconv.Atoi(text)
			if err != nil || status < 200 || status > 599 {
				return nil, fmt.Errorf("%q is not a response status code", text)
			}
			c.status = status
		case "body":
			body := make([]byte, 0, len(text)) // a code point is a byte
			for _, r := range text {
				body = append(body, byte(r))
			}
			whole := string(body)
			c.body = &whole
		case "when":
			for _, status := range v.GetListValue().GetValues() {
				c.when = append(c.when, int(status.GetNumberValue()))
			}
		case "headers":
			for _, change := range v.GetListValue().GetValues() {
				if len(change.GetStringValue()) < 2 {
					return nil, fmt.Errorf("%q is not a change of a header", change.GetStringValue())
				}
				c.headers = append(c.headers, change.GetStringValue())
			}
		default:
			return nil, fmt.Errorf("the setting %q of responses is not supported", name)
		}
	}
	return c, nil
}

func (c *responseChange) appliesTo(status int) bool {
	for i := 0; i+1 < len(c.when); i += 2 {
		if c.when[i] <= status && status <= c.when[i+1] {
			return true
		}
	}
	return c.when == nil
}

// changeHeaders removes the private headers with a prefix and, with on, applies their values.
func (c *responseChange) changeHeaders(h http.Header, prefix string, on bool) {
	for i, change := range c.headers {
		private := wire.PrivateHeaderPrefix + prefix + strconv.Itoa(i+1)
		how, name, value := change[0], change[1:], h.Get(private)
		h.Del(private)
		if on && (how == '-' || (how == '=' && value != "")) {
			h.Del(name)
		}
		if on && value != "" {
			h.Add(name, value)
		}
	}
}

// ruleChanges are those of the global rules, in the order of precedence. As a filter they also apply the route's.
type ruleChanges []ruleChange

type ruleChange struct {
	*responseChange
	instance int
	// prefix is that of the rule's private headers.
	prefix string
}

// newRuleChanges reads the filter_context of wire.ResponsesScript or wire.RulesResponsesScript.
func newRuleChanges(context *structpb.Struct) (ruleChanges, error) {
	var all ruleChanges
	first := &structpb.Struct{Fields: map[string]*structpb.Value{}}
	for name, v := range context.GetFields() {
		instance, err := strconv.Atoi(name)
		if err != nil {
			first.Fields[name] = v
			continue
		}
		c, err := newResponseChange(v.GetStructValue())
		if err != nil {
			return nil, err
		}
		all = append(all, ruleChange{c, instance, "rule-" + name + "-"})
	}
	c, err := newResponseChange(first)
	if err != nil {
		return nil, err
	}
	all = append(all, ruleChange{c, 0, "rule-"})
	slices.SortFunc(all, func(a, b ruleChange) int { return a.instance - b.instance })
	return all, nil
}

func (ruleChanges) request(*exchange) *reply { return nil }

func (rules ruleChanges) response(x *exchange, h http.Header) {
	route := &responseChange{}
	if x.route != nil {
		route = x.route.change
	}
	original := x.status
	var status int
	var body *string
	if route.appliesTo(original) {
		status, body = route.status, route.body
	}
	for _, rule := range rules {
		if rule.appliesTo(original) {
			status, body = cmp.Or(status, rule.status), cmp.Or(body, rule.body)
		}
	}
	delete(h, headerName(wire.MethodHeader))
	if original != http.StatusSwitchingProtocols {
		x.replaceResponse(h, status, body)
	}
	for _, rule := range rules {
		rule.changeHeaders(h, rule.prefix, rule.appliesTo(original))
	}
	route.changeHeaders(h, "route-", route.appliesTo(original))
}

// replaceResponse sets the status unless it is 0, and the body unless it is nil.
func (x *exchange) replaceResponse(h http.Header, status int, body *string) {
	if status != 0 {
		x.oldStatus, x.status = x.status, status
	}
	none := x.status == http.StatusNoContent || x.status == http.StatusNotModified
	if body == nil && (status == 0 || !none) {
		return
	}
	for _, name := range []string{"Content-Encoding", "Last-Modified", "Etag", "Content-Length"} {
		delete(h, name)
	}
	if none {
		x.newBody = new(string)
		return
	}
	h["Content-Length"] = []string{strconv.Itoa(len(*body))}
	x.newBody = body
}
