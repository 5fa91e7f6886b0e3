package main

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/test/e2e/pki"
	"github.com/musterhq/muster/test/e2e/ports"
)

const (
	liveTenants     = 10
	tenantsPerCycle = 24
	podsPerTenant   = 4
	codePerCycle    = 5
	// rolloutHold is how long a rollout has traffic.
	rolloutHold = 4 * time.Second
)

// What the churn counts.
const (
	changes     = "changes"
	objects     = "objects"
	addresses   = "node addresses"
	rollouts    = "rollouts"
	groups      = "groups"
	keys        = "API keys"
	tokens      = "join tokens"
	revocations = "revocations"
	visitors    = "data planes and relays"
	watches     = "watches"
	claims      = "ACME names"
	services    = "services in a registry"

	visitingRelays = "relays" // among the visitors
)

// churn replaces names by new ones. Each cycle does the same work, and leaves the same live state.
type churn struct {
	*site
	authority *pki.Authority
	backend   *pod
	// The live objects of each file, the oldest first. Only one goroutine uses each.
	tenants, listeners, staged, services, moved []*file

	mu     sync.Mutex
	number int
	counts map[string]int
}

// file is a set of objects in the group, and what must be released with them.
type file struct {
	number  string
	objects []*musterv1.Resource
	pods    []*pod
	ports   []int
	service string // in the registry; optional
}

func newChurn(ctx context.Context, s *site) (c *churn, err error) {
	c = &churn{site: s, counts: map[string]int{}}
	if c.authority, err = pki.New("soak"); err != nil {
		return nil, err
	}
	if c.backend, err = startPod(ctx, "127.0.0.1"); err != nil {
		return nil, err
	}
	steady, err := c.file(steadyFile, &file{})
	for i := 0; i < steadyConsumers && err == nil; i++ {
		var f *file
		if f, err = c.file(consumerFile, &file{}); err == nil {
			steady.objects = append(steady.objects, f.objects...)
		}
	}
	if err == nil {
		_, err = c.commit(ctx, shop, steady, nil, "")
	}
	if err == nil {
		err = c.renew(ctx, 0)
	}
	if err == nil {
		err = c.changeCode(ctx, 0)
	}
	if err == nil {
		err = c.addMovingService(ctx)
	}
	for _, p := range s.planes() {
		if err == nil {
			err = p.until(ctx, func() error { return get(ctx, request{addr: p.http, path: "/steady"}) })
		}
	}
	if err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

func (c *churn) close() {
	for _, f := range slices.Concat(c.tenants, c.services, c.moved) {
		c.release(f)
	}
	c.backend.stop()
}

// next returns a number that no name has had.
func (c *churn) next() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.number++
	return c.number
}

func (c *churn) count(what string, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.counts[what] += n
}

// made returns how many things of each kind the churn has made.
func (c *churn) made() map[string]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.counts)
}

// cycle does one round of each kind of churn. Afterwards no rollout runs, and no visitor is connected.
func (c *churn) cycle(ctx context.Context, n int) error {
	if err := c.replaceListeners(ctx); err != nil {
		return err
	}
	err := atOnce(ctx, n, c.replaceTenants, c.rollOut, c.review, c.useKeys, c.renew, c.changeCode, c.claimNames, c.replaceServices)
	if err != nil {
		return err
	}
	return c.visit(ctx, n) // not during the rollout, which would count the visitors
}

func atOnce(ctx context.Context, n int, steps ...func(context.Context, int) error) error {
	errs := make([]error, len(steps))
	var wg sync.WaitGroup
	for i, step := range steps {
		wg.Go(func() { errs[i] = step(ctx, n) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// file fills f with the objects of a text. pairs are further placeholders and their values, and take precedence.
func (c *churn) file(text string, f *file, pairs ...string) (*file, error) {
	f.number = strconv.Itoa(c.next())
	leaf, err := c.authority.Fresh("t" + f.number + ".test")
	if err != nil {
		return nil, err
	}
	pairs = append(pairs, "#", f.number, "BACKEND", c.backend.addr, "CERTIFICATE", strconv.Quote(leaf.CertPEM), "PRIVATE", strconv.Quote(leaf.KeyPEM))
	decoded, problems := resource.DecodeFile("soak.yaml", []byte(strings.NewReplacer(pairs...).Replace(text)))
	if err := problems.Err(); err != nil {
		return nil, err
	}
	f.objects = decoded.Resources
	return f, nil
}

// commit adds one file's objects and removes another's, in one transaction. Either may be nil.
func (c *churn) commit(ctx context.Context, group string, add, remove *file, plan string) (*musterv1.CommitResponse, error) {
	req := &musterv1.CommitRequest{Group: group, Rollout: plan}
	if add != nil {
		for _, r := range add.objects {
			req.Changes = append(req.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
		}
		c.count(objects, len(add.objects))
	}
	if remove != nil {
		for _, r := range slices.Backward(remove.objects) {
			req.Changes = append(req.Changes, &musterv1.Change{Action: &musterv1.Change_Delete{Delete: resource.KeyOf(r).Proto()}})
		}
	}
	c.count(changes, 1)
	return musterv1.NewAdminServiceClient(c.client).Commit(ctx, req)
}

// replace adds a file to the live ones, removes the oldest above a limit, and waits for both data planes.
func (c *churn) replace(ctx context.Context, live *[]*file, limit int, add *file) error {
	var oldest *file
	if *live = append(*live, add); len(*live) > limit {
		oldest, *live = (*live)[0], (*live)[1:]
		defer c.release(oldest)
	}
	resp, err := c.commit(ctx, shop, add, oldest, "")
	if err == nil {
		_, err = c.client.Wait(ctx, &musterv1.WaitRequest{Group: shop, Revision: resp.GetRevision(), MinDataPlanes: proto.Uint32(2)}, nil)
	}
	return err
}

func (c *churn) secretOf(f *file) string { return filepath.Join(c.secrets(), "key-"+f.number) }

func (c *churn) release(f *file) {
	if f.service != "" {
		c.registry.set(f.service, "")
	}
	for _, p := range f.pods {
		p.stop()
	}
	for _, port := range f.ports {
		ports.Release(port)
	}
	_ = os.Remove(c.secretOf(f)) // only tenants have one
}

// newAddress returns an address in 127.0.0.0/8 that nothing has had.
func (c *churn) newAddress() string {
	n := c.next()
	return net.IPv4(127, byte(1+n/250/250), byte(n/250%250), byte(1+n%250)).String()
}

// replaceTenants also sends requests to each new tenant, from a new address, so that it gets series and counters.
func (c *churn) replaceTenants(ctx context.Context, _ int) error {
	for range tenantsPerCycle {
		f, err := c.addTenant(ctx)
		if err != nil {
			return err
		}
		for _, p := range c.planes() {
			for range podsPerTenant {
				r := request{addr: p.http, host: "t" + f.number + ".test", path: "/public/a", from: c.newAddress()}
				secure := request{addr: p.https, host: r.host, path: "/private/a", from: r.from, key: "sesame-" + f.number, roots: c.authority.Pool()}
				if err := p.until(ctx, func() error { return errors.Join(get(ctx, r), get(ctx, secure)) }); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func (c *churn) addTenant(ctx context.Context) (*file, error) {
	f := &file{}
	var nodes []string
	for range podsPerTenant {
		p, err := startPod(ctx, c.newAddress())
		if err != nil {
			c.release(f)
			return nil, err
		}
		f.pods, nodes = append(f.pods, p), append(nodes, fmt.Sprintf("%q: 1", p.addr))
	}
	c.count(addresses, len(nodes))
	_, err := c.file(tenantFile, f, "PODS", strings.Join(nodes, ", "))
	if err == nil {
		err = os.WriteFile(c.secretOf(f), []byte("sesame-"+f.number), 0o600)
	}
	if err != nil {
		c.release(f)
		return nil, err
	}
	return f, c.replace(ctx, &c.tenants, liveTenants, f)
}

// renew replaces the certificate of the steady requests, and waits until the gateway presents it.
func (c *churn) renew(ctx context.Context, _ int) error {
	leaf, err := c.authority.Fresh(steadyHost)
	if err != nil {
		return err
	}
	f, err := c.file(renewedFile, &file{}, "CERTIFICATE", strconv.Quote(leaf.CertPEM), "PRIVATE", strconv.Quote(leaf.KeyPEM))
	if err != nil {
		return err
	}
	if _, err := c.commit(ctx, shop, f, nil, ""); err != nil {
		return err
	}
	only := x509.NewCertPool()
	only.AppendCertsFromPEM([]byte(leaf.CertPEM))
	return c.gateway.until(ctx, func() error {
		return get(ctx, request{addr: c.gateway.https, host: steadyHost, path: "/steady", roots: only})
	})
}

// changeCode replaces all code of a route with steady requests, and each time waits until both data planes run it.
func (c *churn) changeCode(ctx context.Context, _ int) error {
	for range codePerCycle {
		f, err := c.file(codeFile, &file{})
		if err == nil {
			_, err = c.commit(ctx, shop, f, nil, "")
		}
		for _, p := range c.planes() {
			if err != nil {
				return err
			}
			err = p.until(ctx, func() error {
				version, err := codeVersion(ctx, p)
				if err == nil && version != f.number {
					return fmt.Errorf("the code has the version %s, not %s", version, f.number)
				}
				return err
			})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *churn) replaceListeners(ctx context.Context) error {
	f := &file{}
	for range 2 {
		port, err := ports.Free()
		if err != nil {
			return err
		}
		f.ports = append(f.ports, port)
	}
	own, tcp := strconv.Itoa(f.ports[0]), strconv.Itoa(f.ports[1])
	if _, err := c.file(listenerFile, f, "HTTP_PORT", own, "TCP_PORT", tcp); err != nil {
		return err
	}
	if err := c.replace(ctx, &c.listeners, 1, f); err != nil {
		return err
	}
	for _, p := range c.planes() {
		host, _, _ := strings.Cut(p.http, ":")
		if err := p.until(ctx, func() error {
			return errors.Join(get(ctx, request{addr: host + ":" + own, path: "/own"}), get(ctx, request{addr: host + ":" + tcp, path: "/"}))
		}); err != nil {
			return err
		}
	}
	return nil
}

// rollOut stages a new route at one of the data planes, and then approves or aborts the rollout, in turn.
func (c *churn) rollOut(ctx context.Context, n int) error {
	f, err := c.file(stagedFile, &file{})
	if err != nil {
		return err
	}
	var old *file
	if len(c.staged) > 0 {
		old = c.staged[0]
	}
	cohort := c.planes()[n/2%2]
	// The gates count traffic, but no difference between two kinds of data plane may revert.
	resp, err := c.commit(ctx, shop, f, old, "kind="+cohort.role+":approve;latency=off")
	if err != nil {
		return err
	}
	c.count(rollouts, 1)
	if _, err := c.client.Wait(ctx, &musterv1.WaitRequest{Group: shop, Revision: resp.GetRevision()}, nil); err != nil {
		return err
	}
	if err := cohort.until(ctx, func() error { return get(ctx, request{addr: cohort.http, path: "/staged-" + f.number}) }); err != nil {
		return err
	}
	sleep.For(ctx, rolloutHold)
	action, want := "abort", client.ErrReverted
	if n%2 == 0 {
		action, want, c.staged = "approve", nil, []*file{f}
	}
	if _, err := c.command(ctx, "rollout", action, "-g", shop); err != nil {
		return err
	}
	if _, err := c.client.WaitRollout(ctx, shop, resp.GetRollout(), nil); !errors.Is(err, want) {
		return errors.Join(fmt.Errorf("rollout %d did not follow %s", resp.GetRollout(), action), err)
	}
	return nil
}

// addressPath is where a pod responds with its address.
const addressPath = "/address"

// pod is a backend that responds to every other path with 200 and the request's body.
type pod struct {
	addr   string
	server *http.Server
	done   chan struct{}
}

func startPod(ctx context.Context, host string) (*pod, error) {
	socket, err := new(net.ListenConfig).Listen(ctx, "tcp", host+":0")
	if err != nil {
		return nil, err
	}
	p := &pod{addr: socket.Addr().String(), done: make(chan struct{})}
	p.server = &http.Server{Handler: http.HandlerFunc(echo), ReadHeaderTimeout: time.Minute}
	p.server.SetKeepAlivesEnabled(false) // the number of idle connections would depend on timing
	go func() {
		defer close(p.done)
		_ = p.server.Serve(socket) // a failure shows as failed requests
	}()
	return p, nil
}

func echo(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == addressPath {
		fmt.Fprint(w, r.Context().Value(http.LocalAddrContextKey))
		return
	}
	body, _ := io.ReadAll(r.Body) // the client compares it
	_, _ = w.Write(body)
}

func (p *pod) stop() {
	_ = p.server.Close()
	<-p.done
}
