package convert

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// snippet is what a snippet of nginx's configuration does.
type snippet struct {
	// request and response map header names to values. An empty value removes the header.
	request, response map[string]string
	// replaced are the request headers that change for all locations if a server has the snippet.
	replaced []string
	// added are response headers, as "name: value", that go beside the backend's.
	added []string
	// fromAuth maps variables to the headers of the auth service's response that they hold.
	fromAuth map[string]string
	// skipped are the directives that are not converted and cannot restrict access.
	skipped []string
	// refused says why the snippet may restrict access.
	refused string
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
	s := snippet{request: map[string]string{}, response: map[string]string{}, fromAuth: map[string]string{}}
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
	return s
}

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
	set := func(headers map[string]string) {
		for _, arg := range args {
			header, text, _ := strings.Cut(arg, ":")
			headers[strings.TrimSpace(header)] = strings.TrimSpace(text)
		}
	}
	switch {
	case (name == "proxy_set_header" || name == "grpc_set_header") && len(args) == 2:
		s.request[args[0]] = args[1]
	case (name == "more_set_input_headers" || name == "more_clear_input_headers") && !selective:
		set(s.request)
		for _, arg := range args {
			header, _, _ := strings.Cut(arg, ":")
			s.replaced = append(s.replaced, strings.TrimSpace(header))
		}
	case name == "add_header" && (len(args) == 2 || len(args) == 3 && args[2] == "always"):
		s.added = append(s.added, args[0]+": "+args[1])
	case name == "more_set_headers" || name == "more_clear_headers" || name == "proxy_hide_header":
		if selective {
			s.skipped = append(s.skipped, name)
		} else {
			set(s.response)
		}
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

func hasHeader(headers map[string]string, name string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(headers)), func(own string) bool { return strings.EqualFold(own, name) })
}
