package consul

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/ports"
)

// BinaryVariable names the path of Consul, which `make discovery` sets.
const BinaryVariable = "MUSTER_E2E_CONSUL"

// masterToken is what Put and Delete send.
const masterToken = "the-master-token-of-a-test"

// DenyByDefault is configuration for Start with which only tokens may read.
const DenyByDefault = `acl {enabled = true, default_policy = "deny", tokens {master = "` + masterToken + `", agent = "` + masterToken + `"}}`

// Server is one Consul that keeps its data in memory. Its methods except Restart are safe for concurrent use.
type Server struct {
	*control.Process
	// URL is that of the HTTP API, and DNS the host:port of the DNS interface.
	URL, DNS string

	binary string
	args   []string

	mu       sync.Mutex
	lastNode int
	nodes    map[string][]string // by service
}

// Start returns when Consul accepts writes. config is further HCL. The caller must Kill the server.
func Start(ctx context.Context, binary, config string) (*Server, error) {
	base, err := ports.Offset(0, 1, 2, 3)
	if err != nil {
		return nil, err
	}
	s := &Server{URL: fmt.Sprint("http://127.0.0.1:", base), DNS: fmt.Sprint("127.0.0.1:", base+1), binary: binary}
	s.args = []string{"agent", "-dev", "-node", "consul", "-bind", "127.0.0.1", "-client", "127.0.0.1", "-log-level", "warn", "-hcl", fmt.Sprintf(`
ports {http = %d, dns = %d, serf_lan = %d, server = %d, serf_wan = -1, grpc = -1}
connect {enabled = false}
disable_update_check = true
%s`, base, base+1, base+2, base+3, config)}
	return s, s.Restart(ctx)
}

// Restart kills the process if it runs, and starts an empty Consul at the same addresses.
func (s *Server) Restart(ctx context.Context) (err error) {
	if s.Process != nil {
		s.Kill()
	}
	s.nodes = map[string][]string{}
	if s.Process, err = control.Start(s.binary, s.args...); err != nil {
		return err
	}
	if err = s.AwaitLeader(ctx); err != nil {
		s.Kill()
	}
	return err
}

// AwaitLeader returns when the server accepts writes, or fails after a minute.
func (s *Server) AwaitLeader(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		err := s.Put(ctx, "/v1/kv/ready", true)
		if err == nil {
			return nil
		}
		if !sleep.For(ctx, 100*time.Millisecond) {
			return fmt.Errorf("consul accepts no writes: %w\n%s", err, s.Output())
		}
	}
}

// Instance is an instance of a service, on a node of its own.
type Instance struct {
	// NodeAddress is that of the node; Address is that of the service, and may be empty.
	NodeAddress, Address string
	Port                 int
	// Weight is Weights.Passing; 0 is Consul's default.
	Weight int
	// Checks has the status of each check: passing, warning or critical.
	Checks []string
}

// Set registers the instances of a service, and then removes its earlier ones.
func (s *Server) Set(ctx context.Context, service string, instances ...Instance) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	type object = map[string]any
	var errs []error
	earlier := s.nodes[service]
	delete(s.nodes, service)
	for _, in := range instances {
		s.lastNode++
		node := fmt.Sprint("node-", s.lastNode)
		s.nodes[service] = append(s.nodes[service], node)
		entry := object{"ID": "instance", "Service": service, "Address": in.Address, "Port": in.Port}
		if in.Weight > 0 {
			entry["Weights"] = object{"Passing": in.Weight, "Warning": 1}
		}
		var checks []object
		for i, status := range in.Checks {
			checks = append(checks, object{"Name": fmt.Sprint("check-", i), "Status": status, "ServiceID": "instance"})
		}
		errs = append(errs, s.Put(ctx, "/v1/catalog/register", object{"Node": node, "Address": in.NodeAddress, "Service": entry, "Checks": checks}))
	}
	for _, node := range earlier {
		errs = append(errs, s.Put(ctx, "/v1/catalog/deregister", object{"Node": node}))
	}
	return errors.Join(errs...)
}

// Put sends a value as JSON.
func (s *Server) Put(ctx context.Context, path string, value any) error {
	body, err := json.Marshal(value)
	if err != nil {
		return err
	}
	_, err = s.send(ctx, http.MethodPut, path, body)
	return err
}

// Delete deletes what a path names.
func (s *Server) Delete(ctx context.Context, path string) error {
	_, err := s.send(ctx, http.MethodDelete, path, nil)
	return err
}

// Snapshot returns all data, for Restore. It first waits until the server has registered itself, which can take some seconds after its
// start. Otherwise that write could follow the restore, and raise the catalog's index.
func (s *Server) Snapshot(ctx context.Context) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for !s.isRegistered(ctx) {
		if !sleep.For(ctx, 100*time.Millisecond) {
			return nil, fmt.Errorf("consul has not registered itself:\n%s", s.Output())
		}
	}
	return s.send(ctx, http.MethodGet, "/v1/snapshot", nil)
}

// isRegistered reports whether the catalog has the service that the leader adds, and the addresses that the agent adds.
func (s *Server) isRegistered(ctx context.Context) bool {
	var entries []struct{ TaggedAddresses map[string]string }
	text, err := s.send(ctx, http.MethodGet, "/v1/catalog/service/consul", nil)
	return err == nil && json.Unmarshal(text, &entries) == nil && len(entries) > 0 && len(entries[0].TaggedAddresses) > 0
}

// Restore replaces all data, while the server goes on responding.
func (s *Server) Restore(ctx context.Context, snapshot []byte) error {
	_, err := s.send(ctx, http.MethodPut, "/v1/snapshot", snapshot)
	return err
}

func (s *Server) send(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, s.URL+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("X-Consul-Token", masterToken)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, text)
	}
	return text, err
}
