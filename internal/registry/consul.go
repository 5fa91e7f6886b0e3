package registry

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/disk"
)

const (
	// leaderGrace is how long a server may be without a leader, as in an election, before its responses are failures.
	leaderGrace = 5 * time.Second
	// ownService is the service in which Consul lists its servers.
	ownService = "consul"
	// maxSamples bounds the services of the catalog in which seesInstances looks.
	maxSamples = 3
)

const errNoLeader = serverError("the server has no leader, so its lists may be out of date; check its connections to the other servers")

// StaleError is the response of a Consul server that has lost its leader, and still lists what it knew then.
type StaleError struct {
	// Nodes are better than none, and than older ones.
	Nodes []discovery.Node
	// Age is the time since the server's last contact with a leader.
	Age time.Duration
}

func (*StaleError) Error() string { return errNoLeader.Error() }

// Unwrap makes it a [ServerFault].
func (*StaleError) Unwrap() error { return errNoLeader }

type consul struct {
	*httpServer
	token func() (string, error)
	wait  time.Duration // 0 if queries are polled
}

type consulEntry struct {
	Node    struct{ Address string }
	Service *struct {
		Address string
		Port    float64
		Weights struct{ Passing *float64 }
	}
	Checks []consulCheck
}

type consulCheck struct{ Status string }

func (c *consul) fetch(ctx context.Context, q discovery.Query, o Options) (List, error) {
	r := healthRequest(q.Service)
	if wait := min(c.wait, cmp.Or(o.Limit, c.wait)); o.Index > 0 && wait > 0 {
		r.path += fmt.Sprintf("&index=%d&wait=%ds", o.Index, wait/time.Second)
		r.wait = withJitter(wait)
	}
	resp, err := c.get(ctx, r)
	if err != nil {
		return List{}, err
	}
	list, err := c.decode(ctx, resp)
	if age := leaderlessFor(resp.header); age > leaderGrace {
		return List{}, &StaleError{Nodes: list.Nodes, Age: age}
	}
	return list, err
}

// healthRequest asks for the instances of a service. Any server may respond, so that the leader does not get all the
// load. The agent's cache is not used, since it outlives a revoked token.
func healthRequest(service string) request {
	return request{path: "/v1/health/service/" + url.PathEscape(service) + "?stale"}
}

// get sends a request with the credentials.
func (c *consul) get(ctx context.Context, r request) (response, error) {
	token, err := c.token()
	if err != nil {
		return response{}, err
	}
	r.user = c.user
	if token != "" {
		r.header = http.Header{"X-Consul-Token": {token}}
	}
	return c.send(ctx, r)
}

func (c *consul) decode(ctx context.Context, resp response) (List, error) {
	instances, err := decodeEntries(resp.body, c.instance)
	if err != nil {
		return List{}, err
	}
	version, err := strconv.ParseUint(resp.header.Get("X-Consul-Index"), 10, 64)
	if err != nil {
		version = 0
	}
	index := version
	if c.wait == 0 {
		index = 0
	}
	list, err := listOf(ctx, c.names, instances, index)
	if err != nil {
		return List{}, err
	}
	list.Version, list.Filtered = version, resp.header.Get("X-Consul-Results-Filtered-By-ACLs") == "true"
	return list, nil
}

// leaderlessFor returns how long the server of a response has been without a leader: centuries if it has had none since
// its start.
func leaderlessFor(h http.Header) time.Duration {
	if h.Get("X-Consul-KnownLeader") != "false" {
		return 0
	}
	age, _ := strconv.ParseInt(h.Get("X-Consul-LastContact"), 10, 64) // 0 if it is absent
	return time.Duration(min(age, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
}

// seesInstances cannot go by the catalog alone, which also has the services whose nodes the token may not read.
func (c *consul) seesInstances(ctx context.Context) (bool, error) {
	if found, err := c.hasInstances(ctx, ownService); found || err != nil {
		return found, err
	}
	resp, err := c.get(ctx, request{path: "/v1/catalog/services?stale"})
	if err != nil {
		return false, err
	}
	var catalog map[string]json.RawMessage
	if json.Unmarshal(resp.body, &catalog) != nil {
		return false, errOtherAPI
	}
	services := slices.DeleteFunc(slices.Sorted(maps.Keys(catalog)), func(name string) bool {
		return name == ownService || discovery.CheckService(discovery.Consul, name) != nil
	})
	for _, service := range services[:min(len(services), maxSamples)] {
		if found, err := c.hasInstances(ctx, service); found || err != nil {
			return found, err
		}
	}
	return false, nil
}

func (c *consul) hasInstances(ctx context.Context, service string) (bool, error) {
	resp, err := c.get(ctx, healthRequest(service))
	if err != nil {
		return false, err
	}
	instances, err := decodeEntries(resp.body, c.instance)
	return len(instances) > 0, err
}

// withJitter returns how long Consul may wait if it is asked to wait for some time.
func withJitter(wait time.Duration) time.Duration { return wait + wait/16 }

func (c *consul) instance(e consulEntry) instance {
	if e.Service == nil {
		return instance{err: errors.New("an entry has no Service")}
	}
	in := instance{host: e.Service.Address, port: e.Service.Port, weight: c.weight}
	if in.host == "" {
		in.host = e.Node.Address
	}
	if e.Service.Weights.Passing != nil {
		in.weight = *e.Service.Weights.Passing
	}
	in.healthy = !slices.ContainsFunc(e.Checks, func(check consulCheck) bool { return check.Status != "passing" })
	return in
}

// tokenReader returns a function that reads a token from a file, or returns the last one while the disk hangs.
func tokenReader(path string) func() (string, error) {
	files := disk.New(path).Files()
	var last atomic.Pointer[string]
	read := func() error {
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		token := strings.TrimSpace(strings.TrimPrefix(string(text), "\ufeff"))
		// Without a token Consul would list no instance, instead of refusing the request.
		if token == "" || !validToken(token) {
			return fmt.Errorf("%s must have one line with the token", path)
		}
		last.Store(&token)
		return nil
	}
	return func() (string, error) {
		if err := files.Do(read); err != nil && (!errors.Is(err, disk.ErrHung) || last.Load() == nil) {
			return "", fmt.Errorf("token_file: %w", err)
		}
		return *last.Load(), nil
	}
}

func validToken(token string) bool {
	return !strings.ContainsFunc(token, func(r rune) bool { return r < ' ' || r > '~' })
}
