//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/grpcclient"
)

// grpcMesh is a group with a running client of the service shop, and the backends a and b.
type grpcMesh struct {
	*site
	t     *testing.T
	run   *grpcclient.Run
	nodes *strings.Replacer
}

// toA sends all calls to the backend a.
const toA = `services: [{id: shop, name: shop, upstream: {scheme: grpc, nodes: [{$a}]}, routes: [{id: all, uris: ["/*"]}]}]`

func newGRPCMesh(t *testing.T, s *site, c grpcclient.Client, change func(*grpcclient.Config)) *grpcMesh {
	t.Helper()
	node := func(n *musterv1.Node) string { return fmt.Sprintf("host: %s, port: %d", n.GetHost(), n.GetPort()) }
	m := &grpcMesh{site: s, t: t, nodes: strings.NewReplacer("$a", node(startHealth(t, "a")), "$b", node(startHealth(t, "b")))}
	m.sync(toA)
	m.run = s.startClient(t, c, mesh, "shop-client", "shop", change)
	answered(t, m.run, 0, "a")
	return m
}

// sync replaces the group's objects by those of a file, in which $a and $b are the fields of the backends' nodes.
func (m *grpcMesh) sync(file string) {
	m.t.Helper()
	if _, err := m.CLI(m.t.Context(), m.nodes.Replace(file), "sync", "--group", mesh, "--yes", "-f", "-"); err != nil {
		m.t.Fatal(err)
	}
}

// outcome is the backend of a call, or its code in one spelling for all clients.
func outcome(r grpcclient.Result) string {
	if r.OK() {
		return r.Backend
	}
	return strings.ToLower(strings.ReplaceAll(r.Code, "_", ""))
}

// expect waits until the outcomes of the last n calls satisfy ok, which gets their numbers.
func (m *grpcMesh) expect(what string, n int, ok func(map[string]int) bool) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), followTimeout)
	defer cancel()
	var got map[string]int
	if _, err := m.run.Next(ctx, m.run.Mark(), func(rs []grpcclient.Result) bool {
		got = map[string]int{}
		for _, r := range rs[max(0, len(rs)-n):] {
			got[outcome(r)]++
		}
		return len(rs) >= n && ok(got)
	}); err != nil {
		m.t.Fatalf("%s: the last calls had the outcomes %v: %v", what, got, err)
	}
}

// all waits for 20 calls in a row with an outcome.
func (m *grpcMesh) all(what, want string) {
	m.t.Helper()
	m.expect(what, 20, func(got map[string]int) bool { return got[want] == 20 })
}

// TestGRPCClients_CallNoRemovedNode removes a node in each way, while it goes on running.
func TestGRPCClients_CallNoRemovedNode(t *testing.T) {
	t.Parallel()
	shop := func(upstream string) string {
		return `services: [{id: shop, name: shop, upstream: {scheme: grpc, ` + upstream + `}, routes: [{id: all, uris: ["/*"]}]}]`
	}
	eachClient(t, func(t *testing.T, s *site, c grpcclient.Client) {
		m := newGRPCMesh(t, s, c, func(cfg *grpcclient.Config) { cfg.Timeout, cfg.Header = time.Second, "x-user=ada" })
		for _, step := range []struct {
			what, from, to string
			// remains is the backend that is left, if any.
			remains string
		}{
			{"no nodes", toA, shop(`nodes: []`), ""},
			{"all weights 0", toA, shop(`nodes: [{$a, weight: 0}]`), ""},
			{"no nodes to hash", shop(`type: chash, hash_on: header, key: x-user, nodes: [{$a}]`), shop(`type: chash, hash_on: header, key: x-user, nodes: []`), ""},
			{"an emptied priority", shop(`nodes: [{$a}, {$b, priority: -1}]`), shop(`nodes: [{$a, weight: 0}, {$b, priority: -1}]`), "b"},
			{"another balancer", toA, shop(`type: chash, hash_on: header, key: x-user, nodes: [{$b}]`), "b"},
			{"a deleted route", toA, `services: [{id: shop, name: shop, upstream: {scheme: grpc, nodes: [{$a}]}}]`, ""},
			{"an emptied shared upstream",
				`{upstreams: [{id: u, scheme: grpc, nodes: [{$a}]}], services: [{id: shop, name: shop, upstream_id: u, routes: [{id: all, uris: ["/*"]}]}]}`,
				`{upstreams: [{id: u, scheme: grpc, nodes: []}], services: [{id: shop, name: shop, upstream_id: u, routes: [{id: all, uris: ["/*"]}]}]}`, ""},
			{"a stream service", toA, `services: [{id: shop, name: shop, type: stream, upstream: {scheme: tcp, nodes: [{$a}]}}]`, ""},
		} {
			m.sync(step.from)
			m.all("before "+step.what, "a")
			m.sync(step.to)
			m.expect(step.what, 20, func(got map[string]int) bool { return got["a"] == 0 && (step.remains == "" || got[step.remains] == 20) })
		}
	})
}

// TestGRPCClients_WaitForNewNodes empties an upstream for a while. Wait-for-ready calls that begin then reach its next node.
func TestGRPCClients_WaitForNewNodes(t *testing.T) {
	t.Parallel()
	eachClient(t, func(t *testing.T, s *site, c grpcclient.Client) {
		m := newGRPCMesh(t, s, c, func(cfg *grpcclient.Config) { cfg.Rate, cfg.WaitForReady = 20, true })
		mark := m.run.Mark()
		m.sync(strings.Replace(toA, "{$a}", "", 1))
		for seen := -1; seen != m.run.Mark(); time.Sleep(2 * time.Second) { // until calls no longer end
			seen = m.run.Mark()
		}
		m.sync(strings.Replace(toA, "$a", "$b", 1))
		m.all("a new node", "b")
		noneLost(t, m.run, mark, "an upstream without nodes")
		if !slices.ContainsFunc(m.run.Since(mark), func(r grpcclient.Result) bool { return r.Backend == "b" && r.Millis > 1000 }) {
			t.Error("no call has waited for the new node")
		}
	})
}

// TestGRPCClients_PluginIsRolledBack takes away and restores the clusters of plugins, which grpc-js drops if they are the same.
func TestGRPCClients_PluginIsRolledBack(t *testing.T) {
	t.Parallel()
	const b = `upstream: {scheme: grpc, nodes: [{$b}]}`
	with := func(fields string) string { return strings.Replace(toA, "id: all", "id: all, "+fields, 1) }
	eachClient(t, func(t *testing.T, s *site, c grpcclient.Client) {
		m := newGRPCMesh(t, s, c, func(cfg *grpcclient.Config) { cfg.Timeout = time.Second })
		for _, file := range []string{
			with(`plugins: {traffic-split: {rules: [{weighted_upstreams: [{` + b + `}, {weight: 0}]}]}}`),
			with(b + `, plugins: {limit-conn: {conn: 1000, burst: 0, default_conn_delay: 1, key: remote_addr}}`),
		} {
			for range 2 {
				m.sync(file)
				m.all(file, "b")
				m.sync(toA)
				m.all("the rollback of "+file, "a")
			}
		}
	})
}

// TestGRPCStatus_ApplySaysWhatClientsCannotDo changes a service that has a client.
func TestGRPCStatus_ApplySaysWhatClientsCannotDo(t *testing.T) {
	t.Parallel()
	s := newMesh(t)
	newGRPCMesh(t, s, clients[0], nil)
	up := grpcUpstream(startHealth(t, "b"))
	up.Type = "least_conn"
	resp, err := s.Admin.Commit(t.Context(), &musterv1.CommitRequest{Group: mesh, Changes: []*musterv1.Change{service(&musterv1.Service{Id: "shop", Name: "shop", Upstream: up})}})
	if w := resp.GetWarnings(); err != nil || len(w) != 1 || w[0].GetField() != "changes[0].put.service.upstream.type" {
		t.Errorf("warnings %v, error %v", w, err)
	}
}

// TestGRPCClients_Routing gives each client splits, conditions on the path, faults and a limit.
func TestGRPCClients_Routing(t *testing.T) {
	t.Parallel()
	const b = `upstream: {scheme: grpc, nodes: [{$b}]}`
	with := func(route string) string {
		return `{upstreams: [{id: b, scheme: grpc, nodes: [{$b}]}], services: [{id: shop, name: shop, upstream: {scheme: grpc, nodes: [{$a}]},
  routes: [{id: all, uris: ["/*"]}, {id: special, priority: 1, ` + route + `}]}]}`
	}
	plugins := func(p string) string { return with(`uris: ["/*"], plugins: {` + p + `}`) }
	eachClient(t, func(t *testing.T, s *site, c grpcclient.Client) {
		m := newGRPCMesh(t, s, c, func(cfg *grpcclient.Config) { cfg.Header = "x-user=ada" })
		// Neighbours differ in their outcome, so each shows that its change has arrived.
		for _, step := range []struct{ file, want string }{
			{plugins(`traffic-split: {rules: [{weighted_upstreams: [{` + b + `, weight: 100}, {weight: 0}]}]}`), "b"},
			{plugins(`traffic-split: {rules: [{match: [{vars: [[http_x_user, ==, bob]]}], weighted_upstreams: [{upstream_id: b}]}]}`), "a"},
			{plugins(`traffic-split: {rules: [{match: [{vars: [[http_x_user, ==, ada], [uri, "~~", "/Check$"]]}], weighted_upstreams: [{upstream_id: b}]}]}`), "b"},
			{with(b + `, uris: ["/*"], vars: [[uri, "~~", "^/GRPC.health"]]`), "a"},
			{with(b + `, uris: ["/*"], vars: [[uri, "~*", "^/GRPC.health"]]`), "b"},
			{with(b + `, uris: ["/grpc.health.v1.Health/*"], vars: [[uri, "~~", "/Watch$"]]`), "a"},
			{with(b + `, uris: ["/grpc.health.v1.Health/*"], vars: [[uri, "~*", "^/grpc\\.\\w+\\.v[0-9]\\.health/(check|list)$"]]`), "b"},
			{with(b + `, uris: ["/:service/Watch"]`), "a"},
			{with(b + `, uris: ["/:service/Check"]`), "b"},
			{plugins(`fault-injection: {abort: {http_status: 403}}`), "permissiondenied"},
			{plugins(`fault-injection: {abort: {http_status: 403, vars: [[[http_x_user, ==, bob]]]}}`), "a"},
			{plugins(`fault-injection: {abort: {http_status: 401, vars: [[[remote_addr, "!", ipmatch, [10.0.0.0/8]]]]}}`), "unauthenticated"},
			{plugins(`limit-conn: {conn: 1000, burst: 0, default_conn_delay: 1, key: remote_addr}`), "a"},
		} {
			m.sync(step.file)
			m.all(step.file, step.want)
		}

		mark := m.run.Mark()
		m.sync(plugins(`traffic-split: {rules: [{weighted_upstreams: [{upstream_id: b, weight: 2}, {weight: 1}, {` + b + `, weight: 1}]}]}`))
		m.expect("the first calls of a split", 20, func(got map[string]int) bool { return got["b"] > 0 })
		var shares map[string]int
		m.expect("a split", 400, func(got map[string]int) bool { shares = got; return true })
		if shares["b"] < 255 || shares["b"] > 345 { // five standard deviations
			t.Errorf("with three quarters of the weight for b, 400 calls went to %v", shares)
		}
		noneLost(t, m.run, mark, "a new split")

		mark = m.run.Mark()
		m.sync(plugins(`fault-injection: {delay: {duration: 1}, abort: {http_status: 404}}`))
		m.all("a delay and an abort", "unimplemented")
		for _, r := range m.run.Since(mark) {
			if outcome(r) == "unimplemented" && r.Millis < 900 {
				t.Fatalf("a call with a delay of 1 s ended after %v ms", r.Millis)
			}
		}

		// Of 100 calls a second that take a second each, about 5 pass.
		slow := startSlowHealth(t, "slow", time.Second)
		m.sync(with(fmt.Sprintf(`uris: ["/*"], upstream: {scheme: grpc, nodes: [{host: 127.0.0.1, port: %d}]},
  plugins: {limit-conn: {conn: 5, burst: 0, default_conn_delay: 1, key: remote_addr}}`, slow.GetPort())))
		if c.Name == "java" { // it accepts the limit and does not enforce it, which apply says
			m.all("a limit", "slow")
			return
		}
		m.expect("a limit", 200, func(got map[string]int) bool { return got["slow"] >= 5 && got["unavailable"] >= 150 })
	})
}
