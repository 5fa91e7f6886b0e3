package registry

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/discovery"
)

const systemResolvConf = "/etc/resolv.conf"

var (
	nameserverLine = regexp.MustCompile(`(?m)^nameserver[ \t]+([^\s#;]+)`)
	// nacosVersion matches the end of a prefix that selects the API's version.
	nacosVersion = regexp.MustCompile(`/v[0-9](/client)?$`)
)

// Load reads the key discovery of a file in the format of APISIX's config.yaml, and makes no request. lookupEnv gives
// the values of ${{NAME}}. An empty path gives a Set with only dns, by resolv.conf. The caller closes the Set.
func Load(path string, lookupEnv func(string) (string, bool)) (s *Set, warnings []string, err error) {
	text := []byte("discovery:")
	if path != "" {
		if text, err = os.ReadFile(path); err != nil {
			return nil, nil, err
		}
	}
	doc := &document{path: path, lookupEnv: lookupEnv}
	top, err := doc.parse(text)
	if err != nil {
		return nil, nil, err
	}
	if !top.has("discovery") {
		top.fail("discovery", "is missing; put the registries under this key, as in APISIX's config.yaml")
	}
	types := top.child("discovery")
	s = &Set{registries: map[string]*Registry{}}
	s.registries[discovery.DNS] = s.readDNS(types.child(discovery.DNS))
	if types.has(discovery.Consul) {
		s.registries[discovery.Consul] = s.readConsul(types.child(discovery.Consul))
	}
	if types.has(discovery.Eureka) {
		s.registries[discovery.Eureka] = s.readEureka(types.child(discovery.Eureka))
	}
	if types.has(discovery.Nacos) {
		s.registries[discovery.Nacos] = s.readNacos(types.child(discovery.Nacos))
	}
	types.refuse("kubernetes", "use muster's ingress controller, or dns with a headless Service")
	types.refuse("consul_kv", "register the instances as Consul services, and use consul")
	types.finish("dns, consul, eureka or nacos")
	if doc.err != nil {
		return nil, nil, doc.err
	}
	return s, doc.warnings, nil
}

func newRegistry(f *section, seconds int) *Registry {
	return &Registry{Interval: time.Duration(f.number("fetch_interval", seconds, 1)) * time.Second}
}

// readPath returns the path in a field, which is relative to the registries' file.
func (s *Set) readPath(f *section, key string) string {
	path := f.text(key, "")
	if path == "" {
		return ""
	}
	if !filepath.IsAbs(path) {
		path = filepath.Join(filepath.Dir(f.path), path)
	}
	s.Files = append(s.Files, path)
	return path
}

func readFile(f *section, key, path string) []byte {
	text, err := os.ReadFile(path)
	if err != nil {
		f.fail(key, "cannot be read: "+err.Error())
	}
	return text
}

func (s *Set) readDNS(f *section) *Registry {
	r := newRegistry(f, 5)
	servers, conf := f.list("servers"), s.readPath(f, "resolv_conf")
	switch {
	case conf != "" && servers != nil:
		f.fail("resolv_conf", "excludes servers; remove one of them")
	case conf != "" && conf != systemResolvConf:
		for _, line := range nameserverLine.FindAllSubmatch(readFile(f, "resolv_conf", conf), -1) {
			servers = append(servers, string(line[1]))
		}
		if servers == nil {
			f.fail("resolv_conf", "has no nameserver line")
		}
		f.warn("resolv_conf", "gives only the name servers: its search domains and options have no effect")
	case servers == nil:
		r.add("resolv.conf", s.nameServer(""))
	}
	for i, server := range servers {
		host, port, err := net.SplitHostPort(server)
		if err != nil {
			host, port = strings.Trim(server, "[]"), "53"
		}
		if !validAddress(host, port) {
			f.fail("servers", fmt.Sprintf("has an invalid entry %d; write HOST or HOST:PORT", i+1))
		}
		r.add(net.JoinHostPort(host, port), s.nameServer(net.JoinHostPort(host, port)))
	}
	f.ignore("order", "SRV records always come first, then A, then AAAA")
	f.finish("servers, resolv_conf or fetch_interval")
	return r
}

func validAddress(host, port string) bool {
	_, notAddr := netip.ParseAddr(host)
	number, err := strconv.ParseUint(port, 10, 16)
	return err == nil && number > 0 && (notAddr == nil || discovery.CheckService(discovery.DNS, host+":"+port) == nil)
}

func (s *Set) readConsul(f *section) *Registry {
	r, timeouts := newRegistry(f, 3), f.child("timeout")
	wait := time.Duration(timeouts.number("wait", 60, 1)) * time.Second
	if !f.enabled("keepalive") {
		wait = 0
	}
	r.MaxWait = withJitter(wait)
	fixed := strings.TrimSpace(f.text("token", ""))
	if !validToken(fixed) {
		f.fail("token", "must be one line of ASCII characters")
	}
	token := func() (string, error) { return fixed, nil }
	if path := s.readPath(f, "token_file"); path != "" {
		if fixed != "" {
			f.fail("token_file", "excludes token; remove one of them")
		}
		token = tokenReader(path)
		if _, err := token(); err != nil { // another program may write it later
			f.warn("token_file", "is unusable, so requests fail for now: "+errors.Unwrap(err).Error())
		}
	}
	template := httpServer{weight: float64(f.number("weight", 1, 1)), timeout: milliseconds(timeouts, "read", 2000)}
	f.ignore("dump", "the nodes are kept in the data directory")
	f.ignore("shared_size", "the nodes need no shared memory")
	f.ignore("sort_type", "the nodes are always sorted by address and port")
	f.refuse("skip_services", "give the token no rights to those services")
	f.refuse("default_service", "remove it: a service without instances gets status 503")
	connect := milliseconds(timeouts, "connect", 2000)
	timeouts.finish("connect, read or wait")
	s.readServers(f, r, "servers", template, connect, func(server *httpServer, _ string) source { return &consul{server, token, wait} })
	f.finish("servers, token, token_file, ca_file, ssl_verify, fetch_interval, keepalive, timeout or weight")
	return r
}

func (s *Set) readEureka(f *section) *Registry {
	prefix := f.text("prefix", "")
	return s.readHosts(f, 0, func(server *httpServer, path string) source {
		server.base += prefixPath(prefix)
		if prefix == "" && path == "" {
			server.base += "/eureka"
		}
		return eureka{server}
	})
}

func (s *Set) readNacos(f *section) *Registry {
	prefix := prefixPath(f.text("prefix", "/nacos/v1/"))
	for _, key := range []string{"access_key", "secret_key"} {
		if f.text(key, "") != "" {
			f.fail(key, "is not supported; put a user and a password in the URL: http://USER:PASSWORD@HOST:PORT")
		}
	}
	version := nacosVersion.FindString(prefix)
	return s.readHosts(f, 1, func(server *httpServer, _ string) source {
		server.base += strings.TrimSuffix(prefix, version)
		return newNacos(server, version)
	})
}

// prefixPath returns an escaped path that begins with a slash unless it is empty, and does not end with one.
func prefixPath(prefix string) string {
	return strings.TrimSuffix((&url.URL{Path: "/" + strings.Trim(prefix, "/")}).EscapedPath(), "/")
}

// readHosts reads the fields that Eureka and Nacos share.
func (s *Set) readHosts(f *section, leastWeight int, newSource func(server *httpServer, path string) source) *Registry {
	r, timeouts := newRegistry(f, 30), f.child("timeout")
	template := httpServer{weight: float64(f.number("weight", 100, leastWeight)), timeout: milliseconds(timeouts, "send", 2000) + milliseconds(timeouts, "read", 5000)}
	connect := milliseconds(timeouts, "connect", 2000)
	timeouts.finish("connect, send or read")
	s.readServers(f, r, "host", template, connect, newSource)
	f.finish("host, prefix, ca_file, ssl_verify, fetch_interval, timeout or weight")
	return r
}

func milliseconds(f *section, key string, absent int) time.Duration {
	return time.Duration(f.number(key, absent, 1)) * time.Millisecond
}

// readServers adds a source for each URL in a field, with a copy of template. newSource also gets the URL's path.
func (s *Set) readServers(f *section, r *Registry, key string, template httpServer, connect time.Duration, newSource func(server *httpServer, path string) source) {
	config := &tls.Config{InsecureSkipVerify: !f.enabled("ssl_verify")}
	if path := s.readPath(f, "ca_file"); path != "" {
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(readFile(f, "ca_file", path)) {
			f.fail("ca_file", "has no certificate in PEM format")
		}
	}
	template.names, template.timeout = &s.names, template.timeout+connect
	template.transport = &http.Transport{
		DialContext: s.names.Dialer(net.Dialer{Timeout: connect}), TLSClientConfig: config, TLSHandshakeTimeout: template.timeout,
		MaxConnsPerHost: MaxWaiting + MaxPolls, MaxIdleConnsPerHost: MaxWaiting + MaxPolls, IdleConnTimeout: 90 * time.Second,
	}
	s.transports = append(s.transports, template.transport)
	urls := f.list(key)
	if urls == nil {
		f.fail(key, `is missing; list the servers' URLs, such as ["http://HOST:PORT"]`)
	}
	for i, text := range urls {
		u := parseURL(text)
		if u == nil {
			f.fail(key, fmt.Sprintf("has an invalid entry %d; write http://HOST:PORT or https://HOST:PORT", i+1))
			return
		}
		origin, path, server := u.Scheme+"://"+u.Host, prefixPath(u.Path), template
		server.base, server.user = origin+path, u.User
		r.add(origin, newSource(&server, path))
	}
}

// parseURL returns nil for an invalid URL. As in APISIX, the credentials end at the last @ and are not decoded, so a
// password may have any character.
func parseURL(text string) *url.URL {
	scheme, rest, _ := strings.Cut(strings.TrimSpace(text), "://")
	at := strings.LastIndexByte(rest, '@')
	u, err := url.Parse(scheme + "://" + rest[at+1:])
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || !validAddress(u.Hostname(), cmp.Or(u.Port(), "80")) || u.RawQuery+u.Fragment != "" {
		return nil
	}
	if at >= 0 {
		user, password, _ := strings.Cut(rest[:at], ":")
		u.User = url.UserPassword(user, password)
	}
	return u
}
