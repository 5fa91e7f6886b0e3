package convert

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// snippet is what a snippet of nginx's configuration does. nginx runs its modules in a fixed order, whatever the order of the
// directives. For a request that is headers-more and then proxy_set_header, and for a response proxy_hide_header, headers-more and add_header.
type snippet struct {
	// request has the result for requests. input is the part of headers-more, which holds for all locations if a server has the
	// snippet, and proxied that of proxy_set_header.
	request, input, proxied headerValues
	// hidden, response and added are the three steps for responses.
	hidden, response headerValues
	added            []headerLine
	// fromAuth maps variables to the headers of the auth service's response that they hold.
	fromAuth map[string]string
	// skipped are the directives that are not converted and cannot restrict access.
	skipped []string
	// refused says why the snippet may restrict access.
	refused string
}

// headerValues maps header names to values. An empty value removes the header.
type headerValues map[string]string

// headerLine is a header that goes beside others of its name.
type headerLine struct{ name, text string }

// find returns the spelling that a name has, "" if there is no such header.
func (h headerValues) find(name string) string {
	for own := range h {
		if strings.EqualFold(own, name) {
			return own
		}
	}
	return ""
}

// set replaces a header in any case of its name.
func (h headerValues) set(name, text string) {
	delete(h, h.find(name))
	h[name] = text
}

func (h headerValues) setAll(more map[string]string) {
	for _, name := range slices.Sorted(maps.Keys(more)) {
		h.set(name, more[name])
	}
}

// skippedDirectives tune nginx and admit or reject nobody. A name that ends with * is a prefix.
const skippedDirectives = `gzip* brotli* expires etag charset server_tokens default_type access_log error_log log_not_found rewrite_log
	keepalive_* send_timeout client_body_timeout client_header_timeout client_body_buffer_size client_header_buffer_size client_max_body_size
	large_client_header_buffers underscores_in_headers ignore_invalid_headers chunked_transfer_encoding tcp_nodelay tcp_nopush sendfile
	proxy_buffer* proxy_busy_buffers_size proxy_max_temp_file_size proxy_request_buffering proxy_http_version proxy_connect_timeout
	proxy_read_timeout proxy_send_timeout proxy_next_upstream* proxy_socket_keepalive proxy_pass_header proxy_cookie_* proxy_redirect
	proxy_cache* proxy_no_cache proxy_ignore_headers proxy_intercept_errors proxy_ssl_name proxy_ssl_server_name grpc_connect_timeout grpc_read_timeout
	grpc_send_timeout grpc_socket_keepalive grpc_buffer_size http2_* sub_filter* absolute_redirect port_in_redirect opentelemetry* opentracing*`

// token matches a comment, a word with or without quotes, or any other character.
var token = regexp.MustCompile(`(?s)#[^\n]*|"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|[^\s;{}"'#](?:\\.|[^\s;{])*|\S`)

// parseSnippet reads the directives of a snippet, up to the first that may restrict access.
func parseSnippet(text string) snippet {
	s := snippet{request: headerValues{}, input: headerValues{}, proxied: headerValues{}, hidden: headerValues{}, response: headerValues{}, fromAuth: map[string]string{}}
	unescape := strings.NewReplacer(`\"`, `"`, `\'`, `'`, `\\`, `\`)
	var words []string
	for _, t := range token.FindAllString(strings.ReplaceAll(text, "${", "$\x00"), -1) {
		switch t = strings.ReplaceAll(t, "$\x00", "${"); {
		case t[0] == '#':
		case t == ";" && len(words) > 0:
			if !s.apply(words[0], words[1:]) {
				s.refused = "the directive " + directiveName(words[0]) + " is not supported"
				return s
			}
			words = nil
		case t == "{" && len(words) > 0:
			s.refused = "the block " + directiveName(words[0]) + " is not supported"
			return s
		case len(t) == 1 && strings.Contains(`;{}"'`, t):
			s.refused = "it has an unexpected " + t
			return s
		case t[0] == '"' || t[0] == '\'':
			words = append(words, unescape.Replace(t[1:len(t)-1]))
		default:
			words = append(words, t)
		}
	}
	if len(words) > 0 {
		s.refused = "its last directive has no semicolon"
	}
	s.request.setAll(s.input)
	for _, name := range slices.Sorted(maps.Keys(s.proxied)) {
		s.request.set(name, replaceVariables(s.proxied[name], s.inputValue))
	}
	return s
}

// inputValue returns the value of a variable for a header that headers-more has changed.
func (s *snippet) inputValue(variable string) (text string, changed bool) {
	for _, name := range slices.Sorted(maps.Keys(s.input)) {
		if variableOf(name) == strings.ToLower(variable) {
			return s.input[name], true
		}
	}
	return "", false
}

// changesResponses reports whether the snippet changes a response header.
func (s *snippet) changesResponses() bool { return len(s.hidden)+len(s.response)+len(s.added) > 0 }

// directiveName returns the start of a word that can be a directive's name. After a stray semicolon the
// rest may be a credential.
func directiveName(word string) string {
	if rest := strings.TrimLeft(word, "abcdefghijklmnopqrstuvwxyz0123456789_"); rest != "" {
		return strings.TrimSuffix(word, rest) + "..."
	}
	return word
}

// apply records a directive, and reports whether it is known.
func (s *snippet) apply(name string, args []string) bool {
	selective := slices.ContainsFunc(args, func(arg string) bool {
		header, _, _ := strings.Cut(arg, ":")
		return strings.HasPrefix(header, "-") || strings.Contains(header, "*")
	})
	set := func(headers headerValues) {
		for _, arg := range args {
			header, text, _ := strings.Cut(arg, ":")
			headers.set(strings.TrimSpace(header), strings.TrimSpace(text))
		}
	}
	switch {
	case (name == "proxy_set_header" || name == "grpc_set_header") && len(args) == 2:
		// Each directive with a value sends a line of its own.
		if earlier := s.proxied[s.proxied.find(args[0])]; earlier == "" {
			s.proxied.set(args[0], args[1])
		} else if args[1] != "" && args[1] != earlier {
			s.proxied.set(args[0], args[1])
			s.skipped = append(s.skipped, name+" that sets a header which a later one sets too")
		}
	case (name == "more_set_input_headers" || name == "more_clear_input_headers") && !selective:
		set(s.input)
	case name == "add_header" && (len(args) == 2 || (len(args) == 3 && args[2] == "always")):
		if args[1] != "" {
			s.added = append(s.added, headerLine{args[0], args[1]})
		}
	case name == "proxy_hide_header" && !selective:
		set(s.hidden)
	case (name == "more_set_headers" || name == "more_clear_headers") && !selective:
		set(s.response)
	case name == "proxy_hide_header" || name == "more_set_headers" || name == "more_clear_headers":
		s.skipped = append(s.skipped, name)
	case name == "auth_request_set" && len(args) == 2:
		if header, found := strings.CutPrefix(args[1], "$upstream_http_"); found {
			s.fromAuth[args[0]] = header
		}
	default:
		_, known := rowIn([]annotation{{names: skippedDirectives}}, name)
		s.skipped = append(s.skipped, name)
		return known
	}
	return true
}

// isProxyDefault reports whether data planes send a request header with this value anyway.
func isProxyDefault(header, text string) bool {
	text = cmp.Or(map[string]string{"$best_http_host": "$host", "$http_host": "$host", "$pass_access_scheme": "$scheme"}[text], text)
	return strings.EqualFold(text, "$"+variableOf(header)) || slices.Contains([]string{
		"host $host", "connection upgrade", "connection $connection_upgrade", "connection ", "connection keep-alive",
		"x-forwarded-for $proxy_add_x_forwarded_for", "x-forwarded-proto $scheme", "x-forwarded-host $host", "x-real-ip $remote_addr",
	}, strings.ToLower(header+" "+text))
}

func hasHeader(headers headerValues, name string) bool { return headers.find(name) != "" }

// responseChanges returns the field headers of response-rewrite for the snippets of a server and of its location, and
// for custom-headers, which ingress-nginx sets last.
func (i ingress) responseChanges(server, location snippet, custom map[string]string) map[string]any {
	replaced := headerValues{}
	for _, step := range []map[string]string{server.hidden, location.hidden, server.response, location.response, custom} {
		replaced.setAll(step)
	}
	// The plugin adds first, so the lines of a header that is replaced must be set together. It reads _ in a name as -.
	set, spelling := map[string][]string{}, map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(replaced)) {
		if key := variableOf(name); replaced[name] != "" {
			set[key], spelling[key] = append(set[key], i.expand(replaced[name], nil)), name
		} else if spelling[key] == "" {
			spelling[key] = name
		}
	}
	inherited := slices.DeleteFunc(slices.Clone(server.added), func(line headerLine) bool {
		return slices.ContainsFunc(location.added, func(own headerLine) bool { return strings.EqualFold(own.name, line.name) })
	})
	var added, removed []string
	for _, line := range append(inherited, location.added...) {
		if key := variableOf(line.name); spelling[key] != "" {
			set[key], spelling[key] = append(set[key], i.expand(line.text, nil)), line.name
		} else {
			added = append(added, line.name+": "+i.expand(line.text, nil))
		}
	}
	changes, values := map[string]any{}, map[string]any{}
	for _, key := range slices.Sorted(maps.Keys(spelling)) {
		if len(set[key]) > 0 {
			values[spelling[key]], changes["set"] = oneOrAll(set[key]), values
		} else {
			removed = append(removed, spelling[key])
			changes["remove"] = removed
		}
	}
	if added != nil {
		changes["add"] = added
	}
	return changes
}
