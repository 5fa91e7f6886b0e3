package behaviour

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/test/e2e/internal/random"
	"github.com/musterhq/muster/test/e2e/pki"
	"github.com/musterhq/muster/test/e2e/ports"
	"github.com/musterhq/muster/test/e2e/redisserver"
	"github.com/musterhq/muster/test/e2e/upstream"
)

var backendNames = []string{"a", "b", "c", "tls", "mtls", "newtls", "anytls", "grpc", "idp", "collector", "logs", "policy"}

// World holds the backends and certificates of one case. It is not safe for concurrent use.
type World struct {
	authority *pki.Authority
	idp       *idp
	collector *collector
	stores    *stores
	backends  map[string]*upstream.Backend
	dead      string
	redis     *redisserver.Server // nil until a configuration names it
	runs      int
	browsers  map[string]http.CookieJar // by name
	ports     map[string]int            // of data planes, by name

	exchanges []Exchange
	// answers are those of the latest request of a step.
	answers       []answer
	early         earlyConnections
	metricsBefore map[Gate]string // what data planes had counted before the case
}

// NewWorld starts the backends that the case names.
func NewWorld(c *Case, authority *pki.Authority) (*World, error) {
	provider, err := newIDP()
	if err != nil {
		return nil, err
	}
	w := &World{authority: authority, idp: provider, stores: newStores(), collector: &collector{spans: map[string]map[string]string{}}, backends: map[string]*upstream.Backend{}, ports: map[string]int{}, metricsBefore: map[Gate]string{}}
	for _, config := range c.Configs {
		for _, m := range placeholder.FindAllStringSubmatch(config, -1) {
			name := m[1]
			if name == "port" && w.ports[m[2]] == 0 {
				if w.ports[m[2]], err = ports.Free(); err != nil {
					w.Close()
					return nil, err
				}
			}
			if !slices.Contains(backendNames, name) || w.backends[name] != nil {
				continue
			}
			b, err := w.start(name)
			if err != nil {
				w.Close()
				return nil, err
			}
			w.backends[name] = b
		}
	}
	dead, err := ports.Free()
	if err != nil {
		w.Close()
		return nil, err
	}
	w.dead = strconv.Itoa(dead)
	return w, nil
}

func (w *World) start(name string) (*upstream.Backend, error) {
	cfg := upstream.Config{Name: name}
	switch name {
	case "tls", "mtls", "newtls":
		leaf, err := w.authority.Leaf("backend.test")
		if err != nil {
			return nil, err
		}
		cfg.TLS = &tls.Config{Certificates: []tls.Certificate{leaf.TLS}}
		if name == "newtls" {
			cfg.TLS.MinVersion = tls.VersionTLS13
		}
		if name == "mtls" {
			cfg.TLS.ClientAuth = tls.RequireAndVerifyClientCert
			cfg.TLS.ClientCAs = w.authority.Pool()
		}
	case "anytls":
		leaf, err := w.authority.Leaf("*.backend.test")
		if err != nil {
			return nil, err
		}
		others := x509.NewCertPool()
		others.AddCert(&x509.Certificate{Raw: leaf.TLS.Certificate[0], RawSubject: []byte{0x30, 0}}) // the empty name
		cfg.TLS = &tls.Config{Certificates: []tls.Certificate{leaf.TLS}, ClientAuth: tls.RequestClientCert, ClientCAs: others}
	case "grpc":
		cfg.Handler = upstream.GRPCHealth()
	case "idp":
		cfg.Handler = w.idp
	case "policy":
		cfg.Handler = random.Policy()
	case "logs":
		cfg.Handler = w.stores
	case "collector":
		cfg.Handler = w.collector
	}
	return upstream.Start(cfg)
}

// Backend returns a backend that the case names.
func (w *World) Backend(name string) *upstream.Backend { return w.backends[name] }

// Close stops the backends.
func (w *World) Close() {
	w.early.close(w.early.gates...)
	w.stores.close()
	if w.redis != nil {
		w.redis.Close()
	}
	for _, b := range w.backends {
		b.Close()
	}
	if dead, err := strconv.Atoi(w.dead); err == nil {
		ports.Release(dead)
	}
}

// Reset gives all backends their default behaviour.
func (w *World) Reset() error {
	w.stores.reset()
	w.runs++
	w.browsers = map[string]http.CookieJar{}
	var problems []error
	for _, b := range w.backends {
		problems = append(problems, b.Set(upstream.Behaviour{}))
	}
	return errors.Join(problems...)
}

func (w *World) tries() map[string]int {
	all := map[string]int{}
	for name, b := range w.backends {
		all[name] = b.Requests()
	}
	return all
}

// A `$` before anything but a lower-case letter is left alone, as in regular
// expressions and in `$1`. `$$` is a `$`.
var placeholder = regexp.MustCompile(`\$\$|\$([a-z]+)(?:\(([^)]*)\))?`)

// Expand replaces the placeholders of a configuration.
func (w *World) Expand(config string) (string, error) {
	var problems []error
	expanded := placeholder.ReplaceAllStringFunc(config, func(found string) string {
		if found == "$$" {
			return "$"
		}
		m := placeholder.FindStringSubmatch(found)
		value, err := w.value(m[1], m[2])
		if err != nil {
			problems = append(problems, fmt.Errorf("%s: %w", found, err))
		}
		return value
	})
	if len(problems) == 0 && convertComment.MatchString(config) {
		return converted(expanded)
	}
	return expanded, errors.Join(problems...)
}

func (w *World) value(name, arg string) (string, error) {
	switch name {
	case "run":
		return strconv.Itoa(w.runs), nil
	case "redis":
		if w.redis == nil {
			var err error
			if w.redis, err = redisserver.Start(""); err != nil {
				return "", err
			}
		}
		return strconv.Itoa(w.redis.Port), nil
	case "dead":
		return w.dead, nil
	case "port":
		return strconv.Itoa(w.ports[arg]), nil
	case "store":
		return w.stores.port(arg)
	case "ca":
		return quoted(w.authority.CertPEM)
	case "jwt":
		return w.idp.token(arg)
	case "idpkey":
		return publicKey(&w.idp.key.PublicKey)
	case "rsakey":
		key, err := w.idp.rsa()
		if err != nil {
			return "", err
		}
		return publicKey(&key.PublicKey)
	case "cert", "key":
		leaf, err := w.authority.Leaf(arg)
		if err != nil {
			return "", err
		}
		if name == "key" {
			return quoted(leaf.KeyPEM)
		}
		return quoted(leaf.CertPEM)
	}
	if b, ok := w.backends[name]; ok {
		_, port, err := net.SplitHostPort(b.Addr())
		return port, err
	}
	return "", errors.New("no such placeholder")
}

// quoted is a string as a JSON literal, which is also a YAML one.
func quoted(s string) (string, error) {
	out, err := json.Marshal(strings.TrimSpace(s) + "\n")
	return string(out), err
}

func publicKey(key any) (string, error) {
	der, err := x509.MarshalPKIXPublicKey(key)
	if err != nil {
		return "", err
	}
	return quoted(string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})))
}
