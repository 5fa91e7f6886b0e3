package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"sync"
	"time"
)

const (
	liveServices     = 4
	servicesPerCycle = 12
	// movingService stays throughout, and has a new instance in each cycle.
	movingService = "moving"
)

// registry is a fake of Consul's health API, with blocking queries. A service has one instance.
type registry struct {
	server *httptest.Server
	file   string // for --registries-file

	mu        sync.Mutex
	index     int
	changed   chan struct{} // closed when index grows
	instances map[string]string
}

func (s *site) startRegistry(context.Context) error {
	r := &registry{file: filepath.Join(s.dir, "registries.yaml"), index: 1, changed: make(chan struct{}), instances: map[string]string{}}
	r.server = httptest.NewUnstartedServer(r)
	r.server.Config.SetKeepAlivesEnabled(false) // the number of idle connections would depend on timing
	r.server.Start()
	s.registry = r
	return os.WriteFile(r.file, fmt.Appendf(nil, "discovery: {consul: {servers: [%q]}}", r.server.URL), 0o600)
}

// set gives a service an instance, or with an empty address removes the service.
func (r *registry) set(service, addr string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.instances[service] = addr
	if addr == "" {
		delete(r.instances, service)
	}
	close(r.changed)
	r.index, r.changed = r.index+1, make(chan struct{})
}

func (r *registry) lookup(service string) (addr, index string, changed <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.instances[service], strconv.Itoa(r.index), r.changed
}

func (r *registry) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	service := path.Base(req.URL.Path)
	if _, index, changed := r.lookup(service); index == req.URL.Query().Get("index") {
		wait, _ := time.ParseDuration(req.URL.Query().Get("wait"))
		ctx, cancel := context.WithTimeout(req.Context(), wait)
		defer cancel()
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	addr, index, _ := r.lookup(service)
	w.Header().Set("X-Consul-Index", index)
	if host, port, err := net.SplitHostPort(addr); err == nil {
		fmt.Fprintf(w, `[{"Node": {"Address": %q}, "Service": {"Port": %s, "Weights": {"Passing": 1}}, "Checks": [{"Status": "passing"}]}]`, host, port)
	} else {
		fmt.Fprint(w, "[]")
	}
}

// replaceServices adds services to the registry, each with a route, and removes as many. Then it moves an instance.
func (c *churn) replaceServices(ctx context.Context, _ int) error {
	for range servicesPerCycle {
		f, err := c.file(discoveredFile, &file{})
		if err != nil {
			return err
		}
		f.service = "discovered-" + f.number
		if err := c.register(ctx, f.service, f); err != nil {
			return err
		}
		c.count(services, 1)
		if err := c.replace(ctx, &c.services, liveServices, f); err != nil {
			return err
		}
		if err := c.awaitInstance(ctx, f.service, f); err != nil {
			return err
		}
	}
	return c.moveInstance(ctx)
}

// moveInstance gives movingService a new instance. The one before stays for a cycle, for the requests that it still has.
func (c *churn) moveInstance(ctx context.Context) error {
	f := &file{}
	if c.moved = append(c.moved, f); len(c.moved) > 2 {
		c.release(c.moved[0])
		c.moved = c.moved[1:]
	}
	if err := c.register(ctx, movingService, f); err != nil {
		return err
	}
	return c.awaitInstance(ctx, movingService, f)
}

// register starts an instance of a service, which is released with f.
func (c *churn) register(ctx context.Context, service string, f *file) error {
	p, err := startPod(ctx, c.newAddress())
	if err != nil {
		return err
	}
	f.pods = []*pod{p}
	c.count(addresses, 1)
	c.registry.set(service, p.addr)
	return nil
}

// awaitInstance waits until both data planes send the requests for a service to the instance of f.
func (c *churn) awaitInstance(ctx context.Context, service string, f *file) error {
	for _, p := range c.planes() {
		if err := p.until(ctx, func() error {
			got, err := fetch(ctx, request{addr: p.http, host: service + ".test", path: addressPath})
			if err == nil && string(got) != f.pods[0].addr {
				return fmt.Errorf("%s is served by %s instead of %s", service, got, f.pods[0].addr)
			}
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

// addMovingService creates the route of movingService, and returns when both data planes serve it.
func (c *churn) addMovingService(ctx context.Context) error {
	f, err := c.file(movingFile, &file{})
	if err == nil {
		_, err = c.commit(ctx, shop, f, nil, "")
	}
	if err != nil {
		return err
	}
	return c.moveInstance(ctx)
}
