package loggers

import (
	"bytes"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/musterhq/muster/wire"
)

// object is one of JSON.
type object = map[string]any

// formats stand in a plugin's configuration, or else in its metadata.
type formats struct {
	Format object `json:"log_format"`
	Extra  object `json:"log_format_extra"`
}

// or fills in what f does not say.
func (f formats) or(metadata formats) formats {
	if len(f.Format) == 0 {
		f.Format = metadata.Format
	}
	if f.Extra == nil {
		f.Extra = metadata.Extra
	}
	return f
}

// entry returns the fields that are logged.
func (v *view) entry(f formats) object {
	var entry object
	if len(f.Format) > 0 {
		entry = v.fill(f.Format)
	} else {
		entry = v.fill(f.Extra)
		v.addDefaults(entry)
	}
	put(entry, "route_id", v.RouteID)
	put(entry, "service_id", v.ServiceID)
	return entry
}

func put(to object, name, text string) {
	if text != "" {
		to[name] = text
	}
}

// fill replaces the variables of a format. As in APISIX, one without a value leaves no field.
func (v *view) fill(format object) object {
	out := make(object, len(format)+2)
	for name, value := range format {
		text, _ := value.(string)
		if nested, is := value.(object); is {
			out[name] = v.fill(nested)
		} else if variable, is := strings.CutPrefix(text, "$"); !is {
			out[name] = value
		} else if n, is := v.number(variable); is {
			out[name] = n
		} else {
			put(out, name, v.shownVariable(variable))
		}
	}
	return out
}

// The parts of APISIX's default entry.
type (
	messageFields struct {
		Headers object `json:"headers"`
		Size    int64  `json:"size"`
		Body    string `json:"body,omitempty"`
	}
	requestFields struct {
		Method string `json:"method"`
		URL    string `json:"url"`
		URI    string `json:"uri"`
		Query  object `json:"querystring"`
		messageFields
	}
	responseFields struct {
		Status int `json:"status"`
		messageFields
	}
	serverFields struct {
		Hostname string `json:"hostname"`
		Node     string `json:"node_id"`
	}
)

// addDefaults adds the fields of APISIX's default entry.
func (v *view) addDefaults(entry object) {
	uri := v.from.redactURL(v.URI)
	request := requestFields{
		Method: v.Method, URI: uri, URL: v.Scheme + "://" + v.hostname() + ":" + strconv.Itoa(int(v.Server.Port())) + uri,
		Query: object{}, messageFields: messageFields{v.requestHeaders(), v.Request.Size, v.requestBody},
	}
	if _, query, has := strings.Cut(uri, "?"); has {
		parameters, _ := url.ParseQuery(query) // what is well-formed counts
		for name, values := range parameters {
			// JSON would write two such names alike, and strict parsers refuse a repeated name.
			if utf8.ValidString(name) {
				request.Query[name] = oneOrAll(values)
			}
		}
	}
	entry["request"] = request
	entry["response"] = responseFields{v.Status, messageFields{v.shownHeaders(v.Response.Header), v.Response.Size, v.responseBody}}
	entry["server"] = serverFields{v.from.hostname, v.from.node}
	entry["client_ip"], entry["start_time"] = v.Client, v.Start.UnixMilli()
	own := v.Duration.Milliseconds()
	entry["latency"] = own
	if v.Answered {
		entry["upstream_latency"] = v.NodeDuration.Milliseconds()
		own -= v.NodeDuration.Milliseconds()
	}
	entry["apisix_latency"] = max(own, 0)
	put(entry, "upstream", v.Node)
	if v.Consumer != "" {
		entry["consumer"] = object{"username": v.Consumer}
	}
}

func oneOrAll(values []string) any {
	if len(values) == 1 {
		return values[0]
	}
	return values
}

func (v *view) shownHeaders(h http.Header) object {
	out := make(object, len(h)+2)
	for name, values := range h {
		switch name = strings.ToLower(name); {
		case len(values) == 0, strings.HasPrefix(name, wire.PrivateHeaderPrefix), strings.HasPrefix(name, "x-envoy-"):
		case v.from.isCredential(name):
			out[name] = redacted
		case slices.Contains(urlHeaders, name):
			urls := make([]string, len(values))
			for i, value := range values {
				urls[i] = v.from.redactURL(value)
			}
			out[name] = oneOrAll(urls)
		default:
			out[name] = oneOrAll(values)
		}
	}
	return out
}

func (v *view) requestHeaders() object {
	out := v.shownHeaders(v.Request.Header)
	put(out, "host", v.Host)
	put(out, "x-request-id", v.RequestID)
	return out
}

// original returns the request as HTTP/1.1 writes it.
func (v *view) original() string {
	var b strings.Builder
	b.WriteString(v.Method + " " + v.from.redactURL(v.URI) + " " + v.Protocol + "\r\n")
	headers := v.requestHeaders()
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		values, several := headers[name].([]string)
		if !several {
			values = []string{headers[name].(string)}
		}
		for _, value := range values {
			b.WriteString(name + ": " + value + "\r\n")
		}
	}
	return b.String() + "\r\n" + v.requestBody
}

// encode writes JSON in one line, and leaves the & of queries as people search for it.
func encode(value any) []byte {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	_ = e.Encode(value) // texts, finite numbers and what was read from JSON
	return bytes.TrimSuffix(b.Bytes(), []byte("\n"))
}
