package gateway

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/wire"
)

// format is a compiled substitution format, such as `id-%REQ(x-id)%`.
type format struct {
	literal string // used if parts is empty
	parts   []func(x *exchange, resp http.Header) string
}

// newFormat compiles a format with the operators that the gateway knows.
func newFormat(text string) (format, error) {
	var f format
	var literal strings.Builder
	flush := func() {
		if s := literal.String(); s != "" {
			f.parts = append(f.parts, func(*exchange, http.Header) string { return s })
			literal.Reset()
		}
	}
	operators := 0
	for rest := text; rest != ""; {
		before, after, found := strings.Cut(rest, "%")
		literal.WriteString(before)
		if !found {
			break
		}
		if strings.HasPrefix(after, "%") {
			literal.WriteByte('%')
			rest = after[1:]
			continue
		}
		operator, tail, ok := strings.Cut(after, "%")
		if arguments, is := strings.CutPrefix(after, "START_TIME("); is { // they contain percent signs
			arguments, tail, ok = strings.Cut(arguments, ")%")
			operator = "START_TIME(" + arguments + ")"
		}
		if !ok {
			return f, fmt.Errorf("format %q: an operator is not closed", text)
		}
		part, err := newOperator(operator)
		if err != nil {
			return f, fmt.Errorf("format %q: %w", text, err)
		}
		flush()
		f.parts = append(f.parts, part)
		operators++
		rest = tail
	}
	if operators == 0 {
		f.literal, f.parts = literal.String(), nil
		return f, nil
	}
	flush()
	return f, nil
}

// eval returns the text for a request. resp is the headers of the response, if there is
// one.
func (f *format) eval(x *exchange, resp http.Header) string {
	switch len(f.parts) {
	case 0:
		return f.literal
	case 1:
		return f.parts[0](x, resp)
	case 2:
		return f.parts[0](x, resp) + f.parts[1](x, resp)
	}
	var b strings.Builder
	for _, p := range f.parts {
		b.WriteString(p(x, resp))
	}
	return b.String()
}

func newOperator(text string) (func(*exchange, http.Header) string, error) {
	if get := logTexts["%"+text+"%"]; get != nil {
		return func(x *exchange, _ http.Header) string { return get(x) }, nil
	}
	name, rest, _ := strings.Cut(text, "(")
	arg, suffix := "", ""
	if rest != "" {
		end := strings.LastIndexByte(rest, ')')
		if end < 0 {
			return nil, fmt.Errorf("operator %%%s%%: a bracket is not closed", text)
		}
		arg, suffix = rest[:end], rest[end+1:]
	}
	limit := -1
	if suffix != "" {
		n, err := strconv.Atoi(strings.TrimPrefix(suffix, ":"))
		if err != nil || n < 0 {
			return nil, fmt.Errorf("operator %%%s%%: the length is not a number", text)
		}
		limit = n
	}
	plain := func(get func(x *exchange) string) (func(*exchange, http.Header) string, error) {
		if arg != "" || suffix != "" {
			return nil, fmt.Errorf("operator %%%s%% takes no argument", text)
		}
		return func(x *exchange, _ http.Header) string { return get(x) }, nil
	}
	switch name {
	case "REQ":
		return headerOperator(arg, limit, func(x *exchange, _ http.Header, name string) (string, bool) {
			return x.headerValue(name)
		})
	case "QUERY_PARAM":
		return func(x *exchange, _ http.Header) string { return truncate(decodedQueryValue(x.query, arg), limit) }, nil
	case "RESP":
		return headerOperator(arg, limit, func(x *exchange, resp http.Header, name string) (string, bool) {
			if name == ":status" {
				return strconv.Itoa(x.status), true
			}
			values := resp[name]
			return strings.Join(values, ","), len(values) > 0
		})
	case "CEL":
		if m := captureExpression.FindStringSubmatch(arg); m != nil {
			return newCapture(m[1] == ".query", m[2])
		}
		return newExpression(arg)
	case "COALESCE":
		if "%"+text+"%" != wire.LoggedPath {
			break
		}
		return pathOperator(text, "NQ", limit)
	case "PATH":
		return pathOperator(text, arg, limit)
	case "UNIQUE_ID":
		return plain(func(*exchange) string { return newUUID() })
	case "START_TIME":
		return plain(func(x *exchange) string { return startTime(x.started) })
	case "ROUTE_NAME":
		return plain(func(x *exchange) string {
			if x.route == nil {
				return ""
			}
			return x.route.name
		})
	case "FILTER_STATE":
		if "%"+text+"%" == wire.SchemeFormat {
			return func(x *exchange, _ http.Header) string {
				if x.peer.Addr().IsLoopback() {
					return ""
				}
				return x.scheme
			}, nil
		}
		if "%"+text+"%" == wire.ClaimedClientFormat {
			return claimedClient, nil
		}
		if "%"+text+"%" != wire.RealClientFormat {
			break
		}
		return func(x *exchange, _ http.Header) string {
			if !x.real.IsValid() {
				return ""
			}
			return x.real.String()
		}, nil
	case "DYNAMIC_METADATA":
		if "%"+text+"%" == wire.UntrustedFormat {
			return func(x *exchange, _ http.Header) string { return x.metadata[untrustedKey] }, nil
		}
	case "METADATA":
		return metadataOperator(text, arg, limit)
	case "RESPONSE_CODE_DETAILS":
		return plain(func(x *exchange) string { return x.reason })
	case "RESPONSE_FLAGS":
		return plain(func(x *exchange) string { return cmp.Or(x.flags, "-") })
	case "UPSTREAM_HOST":
		return plain(func(x *exchange) string { return x.node })
	case "UPSTREAM_REMOTE_ADDRESS_WITHOUT_PORT":
		return plain(func(x *exchange) string {
			if x.node == "" {
				return ""
			}
			return addrPortOf(x.node).Addr().String()
		})
	case "UPSTREAM_REMOTE_PORT":
		return plain(func(x *exchange) string { _, port := splitPort(x.node); return port })
	case "PROTOCOL":
		return plain(func(x *exchange) string { return protocolName(x.in) })
	case "RESPONSE_CODE":
		return plain(func(x *exchange) string { return strconv.Itoa(x.status) })
	case "REQUESTED_SERVER_NAME":
		return plain((*exchange).serverName)
	case "DOWNSTREAM_PEER_CERT":
		return plain((*exchange).peerCertificate)
	case "HOSTNAME":
		host, _ := os.Hostname()
		return plain(func(*exchange) string { return host })
	case "DOWNSTREAM_REMOTE_ADDRESS":
		return plain(func(x *exchange) string { return netip.AddrPortFrom(x.client, x.clientPort()).String() })
	case "DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT":
		return plain((*exchange).clientText)
	case "DOWNSTREAM_DIRECT_REMOTE_ADDRESS":
		return plain(func(x *exchange) string { return x.peer.String() })
	case "DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT":
		return plain(func(x *exchange) string { return x.peer.Addr().String() })
	case "DOWNSTREAM_LOCAL_ADDRESS":
		return plain(func(x *exchange) string { return x.local.String() })
	case "DOWNSTREAM_LOCAL_ADDRESS_WITHOUT_PORT":
		return plain(func(x *exchange) string { return x.local.Addr().String() })
	case "DOWNSTREAM_LOCAL_PORT":
		return plain(func(x *exchange) string { return strconv.Itoa(int(x.local.Port())) })
	}
	return nil, fmt.Errorf("operator %%%s%% is not supported", text)
}

// captureExpression is how the catalog's formats read a query parameter or a cookie.
var captureExpression = regexp.MustCompile(`^re\.capture\(request(\.query|\.headers\['cookie'\]), r'([^']*)'\)$`)

// newCapture returns the first group of a regular expression on the whole query or Cookie header.
func newCapture(ofQuery bool, regex string) (func(*exchange, http.Header) string, error) {
	re, err := regexp.Compile(`^(?:` + regex + `)$`)
	if err != nil || re.NumSubexp() == 0 {
		return nil, fmt.Errorf("%q is not a regular expression with a group", regex)
	}
	return func(x *exchange, _ http.Header) string {
		text := x.query
		if !ofQuery {
			text = strings.Join(x.in.Header["Cookie"], "; ")
		}
		if m := re.FindStringSubmatch(text); m != nil {
			return m[1]
		}
		return ""
	}, nil
}

// headerOperator compiles the argument of REQ and RESP. `X?Y` is header X, or Y if X is
// missing.
func headerOperator(arg string, limit int, get func(*exchange, http.Header, string) (string, bool)) (func(*exchange, http.Header) string, error) {
	first, second, hasSecond := strings.Cut(arg, "?")
	if first == "" {
		return nil, fmt.Errorf("a header operator names no header")
	}
	first, second = headerName(first), headerName(second)
	return func(x *exchange, resp http.Header) string {
		v, ok := get(x, resp, first)
		if !ok && hasSecond {
			v, _ = get(x, resp, second)
		}
		return truncate(v, limit)
	}, nil
}

// metadataOperator compiles the argument ROUTE:X:Y of METADATA, a text in the route's metadata.
func metadataOperator(text, arg string, limit int) (func(*exchange, http.Header) string, error) {
	of, path, _ := strings.Cut(arg, ":")
	filter, key, ok := strings.Cut(path, ":")
	if of != "ROUTE" || !ok || strings.Contains(key, ":") {
		return nil, fmt.Errorf("operator %%%s%% is not supported", text)
	}
	return func(x *exchange, _ http.Header) string {
		if x.route == nil {
			return ""
		}
		return truncate(x.route.metadata[filter].GetFields()[key].GetStringValue(), limit)
	}, nil
}

// pathOperator compiles the argument X:Y of PATH. X is WQ for the path with its query or
// NQ for the path without. Y is PATH, or empty for the path before any rewrite.
func pathOperator(text, arg string, limit int) (func(*exchange, http.Header) string, error) {
	queryMode, source, _ := strings.Cut(arg, ":")
	if queryMode != "" && queryMode != "WQ" && queryMode != "NQ" || source != "" && source != "PATH" {
		return nil, fmt.Errorf("operator %%%s%% is not supported", text)
	}
	return func(x *exchange, _ http.Header) string {
		p := x.fullPath()
		if source != "PATH" && x.routedPath != "" {
			p = x.routedPath
		}
		if queryMode == "NQ" {
			p, _, _ = strings.Cut(p, "?")
		}
		return truncate(p, limit)
	}, nil
}

// requestedPath is the path without the query, before any rewrite.
func (x *exchange) requestedPath() string {
	path, _, _ := strings.Cut(cmp.Or(x.routedPath, x.path), "?")
	return path
}

// startTime writes a time in UTC with milliseconds. Package time is fast with RFC3339 only.
func startTime(t time.Time) string {
	b, ms := t.UTC().AppendFormat(make([]byte, 0, 32), time.RFC3339), t.Nanosecond()/1e6
	return string(append(b[:len(b)-1], '.', byte('0'+ms/100), byte('0'+ms/10%10), byte('0'+ms%10), 'Z'))
}

// newUUID returns a random UUID.
func newUUID() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	s := hex.EncodeToString(b[:])
	return s[:8] + "-" + s[8:12] + "-" + s[12:16] + "-" + s[16:20] + "-" + s[20:]
}

func truncate(s string, limit int) string {
	if limit >= 0 && len(s) > limit {
		return s[:limit]
	}
	return s
}

func protocolName(r *http.Request) string {
	if r.ProtoMajor == 2 {
		return "HTTP/2"
	}
	if r.ProtoMinor == 0 {
		return "HTTP/1.0"
	}
	return "HTTP/1.1"
}

// peerCertificate returns the client's certificate as URL-encoded PEM, "" without one.
func (x *exchange) peerCertificate() string {
	if x.in.TLS == nil || len(x.in.TLS.PeerCertificates) == 0 {
		return ""
	}
	return url.PathEscape(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: x.in.TLS.PeerCertificates[0].Raw})))
}

func (x *exchange) clientPort() uint16 {
	if x.client == x.peer.Addr() {
		return x.peer.Port()
	}
	return 0
}
