package e2e

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/internal/testseed"
	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/internal/random"
	"github.com/musterhq/muster/test/e2e/internal/rawhttp"
)

// TestBehaviour_HostSpellings checks that no spelling of the host lifts a refusal or a global guard.
// Without the tag e2e it takes a sample.
func TestBehaviour_HostSpellings(t *testing.T) {
	t.Parallel()
	l := newSpellingLab(t)
	l.planes = l.site.planes(t, l.id)
	l.checkAll(t)
}

// TestBehaviour_HostSpellingsWithMergedSlashes repeats that in a group without keep_escaped_slashes.
func TestBehaviour_HostSpellingsWithMergedSlashes(t *testing.T) {
	t.Parallel()
	l := newSpellingLab(t)
	l.routes += mergedSlashes
	l.planes = l.site.planes(t, l.id)
	l.checkAll(t)
}

const mergedSlashes = "settings: {keep_escaped_slashes: false}\n"

// hostSpelling is how a request names its host.
type hostSpelling struct {
	// fields are header lines. Over HTTP/2, Host is :authority, and host is the header.
	fields []rawhttp.Field
	// origin precedes the path in an absolute target.
	origin string
}

func hostField(value string) hostSpelling {
	return hostSpelling{fields: []rawhttp.Field{{Name: "Host", Value: value}}}
}

// portSpellings returns what may follow a name.
func portSpellings() []string {
	return []string{"", ":80", ":", ":x", ":80x", ":-1", ":99999", ":80:80", ":80:x", ":]", ": 80", ":..;"}
}

// namingSpellings returns those that some upstream takes for the name.
func namingSpellings(name string) (all []hostSpelling) {
	for _, port := range portSpellings() {
		for _, written := range []string{name, strings.ToUpper(name), name + ".", "user@" + name} {
			all = append(all, hostField(written+port))
		}
		all = append(all,
			hostSpelling{fields: hostField("other.test").fields, origin: "http://" + name + port},
			hostSpelling{fields: []rawhttp.Field{{Name: "host", Value: name + port}}},
			hostSpelling{fields: []rawhttp.Field{{Name: "Host", Value: name}, {Name: "host", Value: name + port}}},
			hostSpelling{fields: []rawhttp.Field{{Name: "Host", Value: name + port}, {Name: "Host", Value: name}}})
	}
	return all
}

// allSpellings adds those of a missing, empty or malformed name.
func allSpellings(name string) []hostSpelling {
	all := append(namingSpellings(name), hostSpelling{})
	for _, written := range []string{"", ".", "*", "..;", "[::1]", "[::1", "::1", "%2f", name + "/open", name + "," + name, name + "?", "a b", "\xff"} {
		for _, port := range []string{"", ":80", ":x"} {
			all = append(all, hostField(written+port))
		}
	}
	return all
}

// requestSpellings returns requests without a host, of which muster refuses many.
func requestSpellings() (all []rawhttp.Head) {
	for _, before := range []string{"/", "//", "/;x/", "/open/../", "/open/..;/", "/open/%2e%2e/"} {
		for _, rest := range []string{"admin/a", "admin;x/a", "%61dmin%2Fa"} {
			all = append(all, rawhttp.Head{Method: http.MethodGet, Target: before + rest})
		}
	}
	for _, target := range []string{"/admin%2fa", "/admin%5Ca", "/admin//a", "/open%2F..%2Fadmin/a", "/open/..%5Cadmin/a"} {
		all = append(all, rawhttp.Head{Method: http.MethodGet, Target: target})
	}
	for _, target := range []string{"", "*", "admin/a", "/%", "/%u0061dmin/a", "/a;1/b;2/c;3/d;4/e;5/f;6"} {
		all = append(all, rawhttp.Head{Method: http.MethodGet, Target: target})
	}
	for _, method := range []string{http.MethodTrace, http.MethodConnect, "trace", "get", "G3T", "GET GET", " "} {
		all = append(all, rawhttp.Head{Method: method, Target: "/open/a"})
	}
	twoCredentials := []rawhttp.Field{{Name: "Authorization", Value: "Basic eDp5"}, {Name: "Authorization", Value: "Bearer own"}}
	return append(all, rawhttp.Head{Method: http.MethodGet, Target: "/open/a", Fields: twoCredentials})
}

const spellingRoutes = `
upstreams: [{id: u, nodes: {"127.0.0.1:` + guardedPort + `": 1}}]
routes:
- {id: site, uri: /*, upstream_id: u}
- {id: admin, uri: /admin/*, upstream_id: u, plugins: {key-auth: {}}}
- {id: shop, uri: /open/*, hosts: [shop.test, "*.test"], upstream_id: u}
ssls:
- {id: shop, snis: [shop.test], cert: $cert(shop.test), key: $key(shop.test)}
- {id: secure, snis: [secure.test], cert: $cert(secure.test), key: $key(secure.test), client: {ca: $ca}}
`

// spellingLab is a group whose upstream accepts any request, however malformed.
type spellingLab struct {
	lab
	random *rand.Rand
	routes string
}

// newSpellingLab returns one without data planes.
func newSpellingLab(t *testing.T) *spellingLab {
	t.Helper()
	l := &spellingLab{random: rand.New(rand.NewPCG(testseed.Value(), 0))}
	l.site, l.id = newSiteHere(t), withAgents+"spellings"
	l.site.group(t, l.id)
	l.world, _ = newWorld(t, &behaviour.Case{Configs: map[string]string{behaviour.FirstConfig: "# " + random.Placeholders}})
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(rawhttp.Serve(listener, rawhttp.Protocol{}, func(s rawhttp.Stream, _ rawhttp.Head) {
		_, _ = io.Copy(io.Discard, s) // after an error, the data plane has left
		_ = s.WriteHead(rawhttp.Head{Status: upstreamStatus, Fields: []rawhttp.Field{{Name: "Content-Length", Value: "0"}}})
	}))
	_, port, _ := net.SplitHostPort(listener.Addr().String())
	l.routes = strings.ReplaceAll(spellingRoutes, guardedPort, port)
	return l
}

// upstreamStatus is one with which no data plane responds by itself.
const upstreamStatus = http.StatusAccepted

func (l *spellingLab) checkAll(t *testing.T) {
	l.apply(t, l.routes)
	t.Run("refusals", l.checkRefusals)
	t.Run("client certificates", l.checkClientCertificates)
	t.Run("global guards", l.checkGlobalGuards)
}

func (l *spellingLab) checkRefusals(t *testing.T) {
	for _, c := range l.clients(nil) {
		for target, want := range map[string]bool{"/open/a": true, "/admin/a": false, "/;x/admin/a": false} {
			if got := c.reaches(t, hostField("shop.test"), rawhttp.Head{Method: http.MethodGet, Target: target}); got != want {
				t.Fatalf("%s: %s reaches the upstream: %v, want %v", c.name, target, got, want)
			}
		}
		var sending sync.WaitGroup
		for _, request := range requestSpellings() {
			spellings := allSpellings("shop.test")
			if !strings.HasPrefix(request.Target, "/") { // after an origin, it would be a part of the host
				spellings = slices.DeleteFunc(spellings, func(s hostSpelling) bool { return s.origin != "" })
			}
			spellings = l.sample(spellings)
			sending.Go(func() {
				if !c.reaches(t, hostField("shop.test"), request) {
					c.wantRefused(t, spellings, request)
				}
			})
		}
		sending.Wait()
	}
}

// checkClientCertificates asks for a host that demands them over the connection of another host, and over plain HTTP.
func (l *spellingLab) checkClientCertificates(t *testing.T) {
	clients := l.clients(&tls.Config{ServerName: "shop.test", RootCAs: authority.Pool()})
	clients = append(clients, l.clients(nil)...)
	request := rawhttp.Head{Method: http.MethodGet, Target: "/a"}
	for _, c := range clients {
		if !c.reaches(t, hostField("shop.test"), request) {
			t.Fatalf("%s refuses the host that demands no certificate", c.name)
		}
		c.wantRefused(t, l.sample(namingSpellings("secure.test")), request)
	}
}

// checkGlobalGuards tries each guard and limit that a global rule can have, with a configuration that refuses a plain request.
func (l *spellingLab) checkGlobalGuards(t *testing.T) {
	request := rawhttp.Head{Method: http.MethodDelete, Target: "/open/users", Fields: []rawhttp.Field{{Name: "User-Agent", Value: "bot"}, {Name: "X-Env", Value: "prod"}}}
	clients, configs, guards := l.clients(nil), pluginConfigs(t), guardNames()
	configs["ip-restriction"] = []placedPlugin{{name: "ip-restriction", config: "{whitelist: [192.0.2.1]}"}} // the others admit this address
	const sampleSize = 3
	var tested []string
	for _, name := range sampleOf(l.random, guards, len(guards)) {
		if !exhaustive && len(tested) == sampleSize {
			break
		}
		if !slices.ContainsFunc(configs[name], func(guard placedPlugin) bool { return l.refusesGlobally(t, guard, request) }) {
			continue
		}
		tested = append(tested, name)
		t.Run(name, func(t *testing.T) {
			for _, c := range clients {
				c.wantRefused(t, l.sample(allSpellings("shop.test")), request)
			}
		})
	}
	t.Log("tested", tested)
	if len(tested) < sampleSize {
		t.Error("the test shows little: few global rules refuse the request")
	}
}

// refusesGlobally serves a guard in a global rule if the server accepts that, and reports whether all data planes then refuse the request.
func (l *spellingLab) refusesGlobally(t *testing.T, guard placedPlugin, request rawhttp.Head) bool {
	t.Helper()
	config := fmt.Sprintf("%sglobal_rules: [{id: guard, plugins: {%s: %s}}]\n", l.routes, guard.name, guard.config)
	if _, err := l.site.CLI(t.Context(), l.expand(t, config), "apply", "-f", "-", "--group", l.id, "--dry-run"); err != nil {
		return false
	}
	l.apply(t, config)
	for _, c := range l.clients(nil) {
		var reached bool
		for range overLimit {
			reached = c.reaches(t, hostField("shop.test"), request)
		}
		if reached {
			return false
		}
	}
	return true
}

func (l *spellingLab) sample(spellings []hostSpelling) []hostSpelling {
	if exhaustive {
		return spellings
	}
	return sampleOf(l.random, spellings, 12)
}

// spellingClient speaks one version of HTTP to one data plane.
type spellingClient struct {
	name, addr string
	protocol   rawhttp.Protocol
}

// clients returns one for each data plane and version. secure is nil for plain HTTP.
func (l *spellingLab) clients(secure *tls.Config) (all []spellingClient) {
	for _, p := range l.planes {
		for _, version := range []string{"http/1.0", "http/1.1", "h2"} {
			c := spellingClient{p.name + ", " + version, p.gate.HTTP, rawhttp.Protocol{HTTP10: version == "http/1.0", HTTP2: version == "h2"}}
			if secure != nil {
				c.name, c.addr, c.protocol.TLS = c.name+" with TLS", p.gate.HTTPS, secure.Clone()
				if c.protocol.HTTP2 {
					c.protocol.TLS.NextProtos = []string{version}
				}
			}
			all = append(all, c)
		}
	}
	return all
}

// wantRefused sends several requests at once, because Envoy takes a second to close the connection of some malformed ones.
func (c spellingClient) wantRefused(t *testing.T, spellings []hostSpelling, request rawhttp.Head) {
	var sending errgroup.Group
	sending.SetLimit(12)
	for _, host := range spellings {
		sending.Go(func() error {
			if c.reaches(t, host, request) {
				return fmt.Errorf("%q %q %q reaches the upstream with the host %q", request.Method, request.Target, request.Fields, host)
			}
			return nil
		})
	}
	if err := sending.Wait(); err != nil {
		t.Errorf("%s: %v", c.name, err)
	}
}

// reaches reports whether a request gets the upstream's response. A closed connection or stream is a refusal.
func (c spellingClient) reaches(t *testing.T, host hostSpelling, request rawhttp.Head) bool {
	t.Helper()
	s, hangUp, err := rawhttp.Dial(c.addr, c.protocol, time.Now().Add(ackTimeout))
	if err != nil {
		t.Error(err)
		return false
	}
	defer hangUp()
	_ = s.Conn().SetLinger(0) // so many connections in TIME_WAIT would use up the ports
	request.Target, request.Fields, request.Last = host.origin+request.Target, slices.Concat(host.fields, request.Fields), true
	if err := s.WriteHead(request); err != nil {
		t.Errorf("%s: %v", c.name, err)
		return false
	}
	response, err := s.ReadHead()
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("%s does not respond to %+v", c.name, request)
	}
	return response.Status == upstreamStatus
}
