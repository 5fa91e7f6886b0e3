package behaviour

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/rogpeppe/go-internal/txtar"
	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/test/e2e/upstream"
)

// Case is one promise, with a configuration and the steps that test it.
type Case struct {
	Name    string
	Promise string
	// Configs holds config.yaml and the other configurations, by file name, with their
	// placeholders.
	Configs map[string]string
	Steps   []Step
}

// FirstConfig is the configuration with which a case begins.
const FirstConfig = "config.yaml"

const stepsFile = "steps.yaml"

// Step is one action. Exactly one of Send, WebSocket, GRPC, Set, Wait and Apply is set.
type Step struct {
	// Send is `METHOD URL`. The URL's scheme chooses the data plane's port, and
	// its host is the Host header and the SNI; the path is sent as it is written.
	Send string `yaml:"send"`
	// WebSocket is a URL to upgrade. After status 101, bytes that are sent must come back.
	WebSocket string `yaml:"websocket"`
	// GRPC is a URL whose host gets a gRPC health check.
	GRPC string `yaml:"grpc"`
	// Set changes the behaviour of backends, by name.
	Set map[string]upstream.Behaviour `yaml:"set"`
	// Wait lets time pass.
	Wait time.Duration `yaml:"wait"`
	// Apply names a configuration that replaces the current one.
	Apply string `yaml:"apply"`

	// Headers are sent; a list sends the header several times.
	Headers map[string]Values `yaml:"headers"`
	Body    string            `yaml:"body"`
	// BodyBytes replaces Body by one of this length.
	BodyBytes int `yaml:"body_bytes"`
	// HTTP2 speaks HTTP/2, by prior knowledge or ALPN.
	HTTP2 bool `yaml:"http2"`
	// HTTP10 speaks HTTP/1.0; the Host is left out when the URL has none.
	HTTP10 bool `yaml:"http10"`
	// Client is the loopback address that the request comes from.
	Client string `yaml:"client"`
	// Preface is a line that is sent first on the connection.
	Preface string `yaml:"preface"`
	// Port names the port that the request goes to, as `$port(name)` does in configurations.
	// The default is the one for the URL's scheme.
	Port string `yaml:"port"`
	// SNI replaces the URL's host in the TLS handshake.
	SNI string `yaml:"sni"`
	// ClientCert is the name of the client certificate, as pki.Authority.Leaf takes it.
	ClientCert string `yaml:"client_cert"`
	// Browser names one whose cookies the request has. With Follow it also follows redirects, through the
	// identity provider, too. It stops at the provider's response to a logout and, with NoPassword, at a password prompt.
	Browser    string `yaml:"browser"`
	Follow     bool   `yaml:"follow"`
	NoPassword bool   `yaml:"no_password"`
	// RepeatCookie names a cookie of the browser whose value is sent in a header of this name, too.
	RepeatCookie string `yaml:"repeat_cookie"`
	// Draining sends the request over a connection from before a configuration that drains, if
	// the data plane was running then. It must get a response there if the step expects a status.
	// Otherwise, and on a new connection, it may fail.
	Draining bool `yaml:"draining"`
	// Times repeats the request; 0 means once.
	Times int `yaml:"times"`
	// Parallel is how many of the repeated requests run at once; 0 means one.
	Parallel int `yaml:"parallel"`
	// Spread adds a header or query value that differs each time: `header:x-user` or `query:id`.
	Spread string `yaml:"spread"`
	// Eventually repeats the step until it meets Expect, at most for this time.
	Eventually time.Duration `yaml:"eventually"`

	Expect Expect `yaml:"expect"`
	// OnEnvoy, if set, is what Envoy gives instead. The manual's comparison of data planes must have the difference.
	OnEnvoy *Expect `yaml:"on_envoy"`
}

// Expect is the expected outcome of a request. Fields that are not set are not compared.
type Expect struct {
	Status int `yaml:"status"`
	// Statuses are the statuses of repeated requests, in order.
	Statuses []int `yaml:"statuses"`
	// From names the backend that answered.
	From string `yaml:"from"`
	// Share is the range of repeated requests that each backend answered, in percent: `40-60`.
	Share map[string]string `yaml:"share"`
	// OneBackend is set when the same backend must answer all requests.
	OneBackend bool `yaml:"one_backend"`
	// Tries counts the requests that reached each backend.
	Tries map[string]int `yaml:"tries"`
	// Seen is the request as the backend saw it.
	Seen Seen `yaml:"seen"`
	// Newest is the last request that each backend saw, whoever answered.
	Newest map[string]Seen `yaml:"newest"`
	// Headers of the answer: null for absent, `~` and a regular expression, or the value.
	Headers map[string]*string `yaml:"headers"`
	Body    *string            `yaml:"body"`
	// BodyContains is part of the answer's body.
	BodyContains string `yaml:"body_contains"`
	// Fails is set when there must be no response: no connection, no handshake.
	Fails bool `yaml:"fails"`
	// Failed is how many of repeated requests have no response.
	Failed int `yaml:"failed"`
	// Within and After limit the time until the response.
	Within time.Duration `yaml:"within"`
	After  time.Duration `yaml:"after"`
	// GRPC is the health status, or the status code of a failed call.
	GRPC string `yaml:"grpc"`
	// Logged are fields of the request's line in the access log, as Headers. The request
	// before it must have Logged too, as its line may come late.
	Logged map[string]*string `yaml:"logged"`
	// Stored are fields of the next message at each log store, as Headers: `text`, its headers, and paths
	// in its JSON. A store is a path at $logs, or a name of $store.
	Stored map[string]map[string]*string `yaml:"stored"`
	// Traced are attributes of the request's span, as Headers, beside its `name`, `kind`, `parent`
	// and those of its resource. A backend has to have seen the request.
	Traced map[string]*string `yaml:"traced"`
	// Metrics are values of metrics for Prometheus, by name and labels: `name{code="200"}`.
	// Cases share data planes, and Envoy publishes histograms up to 5 s late. A case that expects a
	// histogram therefore needs a route name that no other case with prometheus uses.
	Metrics map[string]float64 `yaml:"metrics"`
	// ServedCert is the common name of the certificate that was presented.
	ServedCert string `yaml:"served_cert"`
}

// Seen is a request as a backend saw it.
type Seen struct {
	Method     string             `yaml:"method"`
	Path       string             `yaml:"path"`
	Host       string             `yaml:"host"`
	Proto      string             `yaml:"proto"`
	Headers    map[string]*string `yaml:"headers"`
	Body       string             `yaml:"body"`
	SNI        string             `yaml:"sni"`
	ClientCert string             `yaml:"client_cert"`
}

// Values is one string or a list of them.
type Values []string

// UnmarshalYAML accepts a scalar for a list of one.
func (v *Values) UnmarshalYAML(n *yaml.Node) error {
	var one string
	if err := n.Decode(&one); err == nil {
		*v = Values{one}
		return nil
	}
	var many []string
	if err := n.Decode(&many); err != nil {
		return err
	}
	*v = many
	return nil
}

// Load reads all the cases of a directory, by name.
func Load(dir string) ([]*Case, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.txtar"))
	if err != nil {
		return nil, err
	}
	var all []*Case
	var problems []error
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		c, err := Parse(strings.TrimSuffix(filepath.Base(file), ".txtar"), data)
		if err != nil {
			problems = append(problems, err)
			continue
		}
		all = append(all, c)
	}
	return all, errors.Join(problems...)
}

// Parse reads one case. It refuses unknown fields and cases that cannot fail.
func Parse(name string, data []byte) (*Case, error) {
	fail := func(format string, args ...any) (*Case, error) {
		return nil, fmt.Errorf("case %s: %w", name, fmt.Errorf(format, args...))
	}
	archive := txtar.Parse(data)
	c := &Case{
		Name:    name,
		Promise: strings.TrimSpace(string(archive.Comment)),
		Configs: map[string]string{},
	}
	var steps []byte
	for _, f := range archive.Files {
		if f.Name == stepsFile {
			steps = f.Data
		} else {
			c.Configs[f.Name] = string(f.Data)
		}
	}
	if c.Promise == "" {
		return fail("no promise before the first file")
	}
	if _, ok := c.Configs[FirstConfig]; !ok {
		return fail("no %s", FirstConfig)
	}
	decoder := yaml.NewDecoder(bytes.NewReader(steps))
	decoder.KnownFields(true)
	if err := decoder.Decode(&c.Steps); err != nil && !errors.Is(err, io.EOF) {
		return fail("%s: %w", stepsFile, err)
	}
	demands := false
	for i, s := range c.Steps {
		if err := s.check(c); err != nil {
			return fail("step %d: %w", i+1, err)
		}
		demands = demands || s.request()
	}
	if !demands {
		return fail("no step sends a request")
	}
	return c, nil
}

func (s Step) request() bool { return s.Send != "" || s.WebSocket != "" || s.GRPC != "" }

func (s Step) check(c *Case) error {
	actions := 0
	for _, set := range []bool{s.Send != "", s.WebSocket != "", s.GRPC != "", s.Set != nil, s.Wait != 0, s.Apply != ""} {
		if set {
			actions++
		}
	}
	if actions != 1 {
		return fmt.Errorf("has %d actions, must have one", actions)
	}
	if s.Apply != "" {
		if _, ok := c.Configs[s.Apply]; !ok {
			return fmt.Errorf("applies %q, which is not in the archive", s.Apply)
		}
	}
	if !s.request() {
		return nil
	}
	if s.Expect.empty() {
		return errors.New("expects nothing, so it cannot fail")
	}
	if n := len(s.Expect.Statuses); n > 0 && n != max(s.Times, 1) {
		return fmt.Errorf("lists %d statuses for %d requests", n, max(s.Times, 1))
	}
	for name := range s.Set {
		if !slices.Contains(backendNames, name) {
			return fmt.Errorf("sets %q, which is no backend", name)
		}
	}
	_, err := s.target()
	return err
}

func (e Expect) empty() bool {
	return e.Status == 0 && e.Statuses == nil && e.From == "" && e.Share == nil && !e.OneBackend &&
		e.Tries == nil && e.Seen.empty() && e.Headers == nil && e.Logged == nil && e.Stored == nil && e.Traced == nil && e.Metrics == nil && e.Body == nil && e.BodyContains == "" &&
		!e.Fails && e.Failed == 0 && e.GRPC == "" && e.ServedCert == ""
}

func (s Seen) empty() bool {
	return s.Method == "" && s.Path == "" && s.Host == "" && s.Proto == "" && s.Headers == nil &&
		s.Body == "" && s.SNI == "" && s.ClientCert == ""
}
