package testregistry

import (
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Consul is the handler of a server of Consul 1.7.3 whose ACLs deny by default. It is safe for concurrent use.
type Consul struct {
	mu         sync.Mutex
	index      uint64 // of the last write, which only Wipe lowers
	catalog    consulCatalog
	tokens     map[string]Rights
	leaderLost time.Time     // zero while it has a leader
	changed    chan struct{} // closed and replaced by a write
}

type consulCatalog struct {
	services map[string]consulService
	// written is the index of the last change of a service, and emptied that of the last removal of a last instance.
	written, emptied uint64
}

type consulService struct {
	instances []ConsulInstance
	index     uint64
}

// ConsulInstance is an instance of a service, on a node of its own.
type ConsulInstance struct {
	// NodeAddress is that of the node; Address is that of the service, and may be empty.
	NodeAddress, Address string
	Port                 int
	// Weight is Weights.Passing; 0 is Consul's default.
	Weight int
	// Checks has the status of each check: passing, warning or critical.
	Checks []string
}

// Rights are what a token may read.
type Rights struct {
	Nodes bool
	// Services has prefixes of names.
	Services []string
}

func (r Rights) hasService(name string) bool {
	return slices.ContainsFunc(r.Services, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// NewConsul returns a server that lists only itself.
func NewConsul() *Consul {
	c := &Consul{changed: make(chan struct{})}
	c.Wipe()
	return c
}

// Wipe is a restart without data, which also loses the tokens.
func (c *Consul) Wipe() {
	c.mu.Lock()
	c.index, c.catalog, c.tokens = 0, consulCatalog{services: map[string]consulService{}}, map[string]Rights{}
	c.mu.Unlock()
	c.Set("consul", ConsulInstance{NodeAddress: "127.0.0.1", Port: 8300})
}

// Set replaces the instances of a service.
func (c *Consul) Set(service string, instances ...ConsulInstance) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.index++
	c.catalog.written = c.index
	c.catalog.services[service] = consulService{slices.Clone(instances), c.index}
	if len(instances) == 0 {
		delete(c.catalog.services, service)
		c.catalog.emptied = c.index
	}
	close(c.changed)
	c.changed = make(chan struct{})
}

// Grant creates a token, or replaces its rights.
func (c *Consul) Grant(token string, rights Rights) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tokens[token] = rights
}

// Snapshot returns a function that brings the services back as they are now. It may be called once.
func (c *Consul) Snapshot() (restore func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	saved := c.catalog
	saved.services = maps.Clone(saved.services)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.catalog = saved
	}
}

// LoseLeader sets the time of the last contact with a leader. The zero time gives it one again.
func (c *Consul) LoseLeader(at time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leaderLost = at
}

// ServeHTTP serves stale reads of the catalog's services and of a service's health. One with an index waits for a
// higher one without a time limit.
func (c *Consul) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	after, _ := strconv.ParseUint(r.FormValue("index"), 10, 64)
	for {
		c.mu.Lock()
		status, body, index := c.read(r)
		changed, leaderLost := c.changed, c.leaderLost
		c.mu.Unlock()
		if status != http.StatusOK || index > after {
			var age time.Duration
			if !leaderLost.IsZero() {
				age = time.Since(leaderLost)
			}
			w.Header().Set("X-Consul-Index", strconv.FormatUint(index, 10))
			w.Header().Set("X-Consul-KnownLeader", strconv.FormatBool(leaderLost.IsZero()))
			w.Header().Set("X-Consul-LastContact", strconv.FormatInt(age.Milliseconds(), 10))
			writeJSON(w, status, body)
			return
		}
		select {
		case <-changed:
		case <-r.Context().Done():
			return
		}
	}
}

// read needs the lock.
func (c *Consul) read(r *http.Request) (status int, body any, index uint64) {
	token := r.Header.Get("X-Consul-Token")
	rights, known := c.tokens[token]
	name, isHealth := strings.CutPrefix(r.URL.Path, "/v1/health/service/")
	switch {
	case token != "" && !known:
		return http.StatusForbidden, "ACL not found", 0
	case isHealth:
		return http.StatusOK, c.catalog.entries(name, rights), c.catalog.indexOf(name)
	case r.URL.Path != "/v1/catalog/services":
		return http.StatusNotFound, "", 0
	}
	tags := map[string][]string{}
	for name := range c.catalog.services {
		if rights.hasService(name) {
			tags[name] = []string{}
		}
	}
	return http.StatusOK, tags, c.catalog.written
}

func (c consulCatalog) indexOf(name string) uint64 {
	if s, exists := c.services[name]; exists {
		return s.index
	}
	if c.emptied > 0 {
		return c.emptied
	}
	return c.written
}

func (c consulCatalog) entries(name string, rights Rights) []object {
	entries := []object{}
	if !rights.Nodes || !rights.hasService(name) {
		return entries
	}
	for _, in := range c.services[name].instances {
		checks := []object{}
		for _, status := range in.Checks {
			checks = append(checks, object{"Status": status})
		}
		entries = append(entries, object{
			"Node": object{"Address": in.NodeAddress}, "Checks": checks,
			"Service": object{"Service": name, "Address": in.Address, "Port": in.Port, "Weights": object{"Passing": max(in.Weight, 1), "Warning": 1}},
		})
	}
	return entries
}
