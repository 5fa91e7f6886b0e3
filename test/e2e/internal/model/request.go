package model

import (
	"fmt"
	"maps"
	"net/netip"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
)

// Request is what a client sends.
type Request struct {
	Method, Host string
	// Target is the path and query as they are sent.
	Target string
	// Client is the source address of the connection.
	Client string
	// Header has lower-case names.
	Header map[string]string
	Body   string
}

// context is a request on its way through APISIX. Plugins change it.
type context struct {
	*Model
	Decision
	sent     Request
	method   string
	host     string
	uri      string
	query    string
	client   string
	consumer *consumer
}

func (m *Model) receive(r Request) *context {
	c := &context{Model: m, sent: r, method: r.Method, client: r.Client}
	c.Header = map[string]string{}
	maps.Copy(c.Header, r.Header)
	c.host, _, _ = strings.Cut(strings.ToLower(r.Host), ":")

	// nginx decodes the path, then merges slashes and resolves dot segments.
	raw, query, _ := strings.Cut(r.Target, "?")
	decoded, _ := url.PathUnescape(raw)
	c.uri, c.query = path.Clean(decoded), query
	if strings.HasSuffix(decoded, "/") && c.uri != "/" {
		c.uri += "/"
	}
	return c
}

// requestURI has the normalized path: APISIX replaces nginx's variable.
func (c *context) requestURI() string { return strings.TrimSuffix(c.uri+"?"+c.query, "?") }

// variable returns the value of an nginx variable, "" if it has none.
func (c *context) variable(name string) string {
	kind, rest, _ := strings.Cut(name, "_")
	switch {
	case kind == "http":
		return c.Header[strings.ReplaceAll(rest, "_", "-")]
	case kind == "arg":
		return valueIn(c.query, "&", rest)
	case kind == "cookie":
		cookies := strings.Split(c.Header["cookie"], "; ")
		slices.Reverse(cookies) // the last one counts
		return valueIn(strings.Join(cookies, "; "), "; ", rest)
	case name == "uri":
		return c.uri
	case name == "host":
		return c.host
	case name == "request_method": // cached since the route was matched
		return c.sent.Method
	case name == "remote_addr":
		return c.client
	case name == "consumer_name" || name == "consumer_group_id":
		if c.consumer == nil {
			return ""
		}
		return map[string]string{"consumer_name": c.consumer.Username, "consumer_group_id": c.consumer.GroupID}[name]
	}
	panic("the model has no variable " + name)
}

func valueIn(list, separator, name string) string {
	for pair := range strings.SplitSeq(list, separator) {
		if value, found := strings.CutPrefix(pair, name+"="); found {
			return value
		}
	}
	return ""
}

// holds evaluates an expression of lua-resty-expr. An empty one is true.
func (c *context) holds(expression []any) bool {
	if len(expression) == 0 {
		return true
	}
	isTrue := func(e any) bool { return c.holds(e.([]any)) }
	isFalse := func(e any) bool { return !isTrue(e) }
	switch first, isWord := expression[0].(string); {
	case !isWord:
		return !slices.ContainsFunc(expression, isFalse)
	case first == "OR":
		return slices.ContainsFunc(expression[1:], isTrue)
	case expression[1] == "!":
		return !c.compare(c.variable(first), expression[2], expression[3])
	default:
		return c.compare(c.variable(first), expression[1], expression[2])
	}
}

func (c *context) compare(value string, operator, operand any) bool {
	switch operator {
	case "==":
		return value == operand
	case "~=":
		return value != operand
	case "~~":
		return value != "" && c.regex(fmt.Sprint(operand)).MatchString(value)
	case "in":
		return slices.Contains(operand.([]any), any(value))
	case ">":
		number, err := strconv.ParseFloat(value, 64)
		return err == nil && number > float64(operand.(int))
	}
	panic(fmt.Sprint("the model has no operator ", operator))
}

// inRanges reports whether an address is one of some addresses or in one of some CIDR ranges.
func inRanges(address string, ranges []string) bool {
	ip, err := netip.ParseAddr(address)
	return err == nil && slices.ContainsFunc(ranges, func(r string) bool {
		prefix, err := netip.ParsePrefix(r)
		return r == address || (err == nil && prefix.Contains(ip))
	})
}
