package main

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// class is what an operation does to the group.
type class string

const (
	writeClass   class = "write"   // one object, which makes a revision
	readClass    class = "read"    // one object or one page
	invalidClass class = "invalid" // a small request that is refused
	wholeClass   class = "whole"   // it reads all routes, or its input grows with them
)

// step is one call. lab.expand replaces the variables in its texts.
type step struct {
	run func(context.Context, *lab) error
	// side is the client for a command, and otherwise the first side that works.
	side side
}

// operation is a row of the matrix.
type operation struct {
	id, name string
	class    class
	// prepare is not measured, and may be empty.
	prepare, step step
	// refusal is a part of the error with which the step must fail; empty if it must succeed.
	refusal string
	// allIn has the groupings in which a write concerns every route.
	allIn []grouping
	// anyShape is set if the step does not read the group.
	anyShape bool
	// only replaces the sides that follow from the class.
	only     []side
	baseline baseline
}

// baseline is another operation, and how many times its CPU a side may use in the large group.
type baseline struct {
	id    string
	side  side
	limit float64
}

func (op operation) names() []string { return []string{op.id, string(op.class)} }

// needsAll reports whether the work must grow with the group.
func (op operation) needsAll(shape groupShape) bool {
	return op.class == wholeClass || slices.Contains(op.allIn, shape.grouping)
}

// sides returns those that are reported.
func (op operation) sides() (sides []side) {
	if op.only != nil {
		return op.only
	}
	last := serverSide
	if op.class == writeClass {
		last = gatewaySide
	}
	for s := op.step.side; s <= last; s++ {
		sides = append(sides, s)
	}
	return sides
}

// command runs muster. If the arguments read standard input, it gets the lines.
func command(args string, lines ...string) step {
	return step{func(ctx context.Context, l *lab) error {
		return l.muster(ctx, l.expand(strings.Join(lines, "\n")), strings.Fields(l.expand(args))...)
	}, clientSide}
}

// httpCall calls the admin port. A relative path is in the group's Admin API.
func httpCall(method, path, body string) step {
	if !strings.HasPrefix(path, "/") {
		path = "/groups/" + labGroup + "/apisix/admin/" + path
	}
	return step{func(ctx context.Context, l *lab) error {
		_, err := call(ctx, method, l.adminAddr, l.expand(path), l.expand(body))
		return err
	}, serverSide}
}

// operations returns the rows in the order in which they run. Each also works without the others.
func operations() (all []operation) {
	for _, of := range []struct {
		class      class
		operations []operation
	}{{wholeClass, wholeOperations()}, {readClass, readOperations()}, {invalidClass, invalidOperations()}, {writeClass, writeOperations()}} {
		for _, op := range of.operations {
			op.class = of.class
			all = append(all, op)
		}
	}
	// It comes last, because it leaves the gateway without a relay.
	return append(all, operation{
		id: "start", name: "A start from the cache", class: wholeClass, only: []side{gatewaySide},
		prepare: step{run: stopGateway}, step: step{run: startGatewayAlone},
	})
}

// moveRoute gives a route a path that it has never had.
func moveRoute() step {
	return httpCall(http.MethodPatch, "routes/r0", `{"uris": ["$prefix/a$next/*"]}`)
}

// moveNode replaces the nodes of the first pair by a new one. Before another step, it shows whether an index reads their routes again.
func moveNode() step { return httpCall(http.MethodPatch, "$nodes", `{"127.0.0.2:$next": 1}`) }

func writeOperations() []operation {
	const (
		rewrite = `"plugins": {"proxy-rewrite": {"uri": "/v$next"}}`
		guard   = `"plugins": {"ip-restriction": {"blacklist": ["10.1.0.#"]}}`
		nodes   = `"nodes": {"127.0.0.2:#": 1}`
	)
	ban := func(address string) step {
		return httpCall(http.MethodPut, "global_rules/ban", `{"plugins": {"ip-restriction": {"blacklist": ["`+address+`"]}}}`)
	}
	return []operation{
		{id: "route", name: "PATCH of a route's path", step: moveRoute()},
		{id: "put", name: "PUT of a guarded route", step: httpCall(http.MethodPut, "routes/put#", `{$place, "uri": "$prefix/put#/*", `+guard+`}`)},
		{id: "apply", name: "`muster apply` of a route", step: command("apply -f -", `routes: [{id: new#, $place, uri: $prefix/new#, `+rewrite+`}]`)},
		{id: "selector", name: "`muster apply --selector`", step: command("apply -f - --selector team=a", `routes: [{id: team#, $place, uri: $prefix/team#}]`)},
		{id: "edit", name: "`muster edit` of a route", step: command("edit route/guarded-0")},
		{id: "delete", name: "`muster delete` of a guarded route, by name", prepare: moveNode(), step: command("delete route/guarded-# --yes")},
		{id: "revert", name: "`muster revert` of a route", prepare: moveRoute(), step: command("revert r$revision --yes")},
		{
			id: "rollback", name: "`muster rollback` of a route", prepare: moveRoute(), step: command("rollback --to r$previous --yes"),
			baseline: baseline{"revert", serverSide, 5},
		},
		{id: "node", name: "A moved node", step: moveNode()},
		{
			id: "scale", name: "A second node", prepare: moveNode(), step: httpCall(http.MethodPatch, "$nodes", `{"127.0.0.2:1": 1, "127.0.0.3:1": 1}`),
			allIn: []grouping{largeService, sharedUpstream},
		},
		{id: "label", name: "A label beside the nodes", step: httpCall(http.MethodPatch, "$holder", `{"labels": {"release": "v#"}}`)},
		{id: "plugin", name: "A service's plugin", step: httpCall(http.MethodPatch, "services/s0", `{`+rewrite+`}`), allIn: []grouping{largeService}},
		{
			id: "service", name: "A service's new host", step: httpCall(http.MethodPatch, "services/other", `{"hosts": ["h#.example.com"]}`),
			prepare: command("apply -f -", `services: [{id: other, hosts: [other.example.com], upstream: {`+nodes+`}, routes: [{id: other, uri: /other/*}]}]`),
		},
		{id: "upstream", name: "PUT of an unused upstream", step: httpCall(http.MethodPut, "upstreams/u10", `{`+nodes+`}`)},
		{id: "consumer", name: "PUT of a consumer", step: httpCall(http.MethodPut, "consumers/c0", `{"username": "c0", "plugins": {"key-auth": {"key": "new-#"}}}`)},
		{id: "certificate", name: "PUT of a certificate", step: httpCall(http.MethodPut, "ssls/c0", "$ssl"), prepare: step{run: newCertificate}},
		{id: "hostless", name: "PUT of a route without hosts", step: httpCall(http.MethodPut, "routes/any", `{"uri": "/any#", "upstream_id": "u0", `+rewrite+`}`)},
		{id: "rule", name: "PUT of a global rule", step: httpCall(http.MethodPut, "global_rules/id", `{"plugins": {"request-id": {"header_name": "x-#"}}}`)},
		{
			id: "ban", name: "PUT of a global guard", prepare: ban("10.2.0.#"), step: ban("10.3.0.#"),
			allIn: []grouping{smallServices, largeService, sharedUpstream},
		},
		{
			id: "owner", name: "`muster apply --owner` of a guarded route",
			step: command("apply -f - --owner shop", `routes: [{id: owned#, $hosts uri: $prefix/owned#/*, upstream: {`+nodes+`}, `+guard+`}]`),
		},
	}
}

func readOperations() []operation {
	const route = `routes: [{id: absent, $place, uri: $prefix/absent#}]`
	get := func(path string) step { return httpCall(http.MethodGet, path, "") }
	return []operation{
		{id: "get", name: "`muster get` of a route, by name", step: command("get route/guarded-0")},
		{id: "get-http", name: "GET of a route", step: get("routes/r5")},
		{id: "page", name: "A page of 10 routes, as APISIX", step: get("routes?page=7&page_size=10")},
		{id: "page-api7", name: "A page of 10 routes, as API7", step: get("/apisix/admin/routes?gateway_group_id=" + labGroup + "&page=7&page_size=10")},
		{id: "page-v1", name: "The last page of 10 routes of `/v1/`", step: get("/v1/groups/" + labGroup + "/resources?kinds=route&page_size=10&page_token=$token")},
		{id: "diff", name: "`muster diff` of a route", step: command("diff -f - --exit-zero", route)},
		{id: "diff-revisions", name: "`muster diff` of two revisions", prepare: moveRoute(), step: command("diff r$previous r$revision --exit-zero")},
		{id: "history", name: "`muster history --limit 1`", prepare: moveRoute(), step: command("history --limit 1")},
		{id: "history-route", name: "`muster history` of a route", step: command("history route/guarded-0")},
		{id: "trace", name: "`muster trace`", step: command("trace $url/b/1")},
		{id: "trace-file", name: "`muster trace` with a route", step: command("trace -f - $url/absent#", route)},
		{id: "wait", name: "`muster wait`", step: command("wait")},
		{id: "dp", name: "`muster dp status`", step: command("dp status")},
		{id: "group", name: "`muster group get`", step: command("group get " + labGroup)},
		{id: "audit", name: "`muster audit --limit 1`", step: command("audit --limit 1")},
	}
}

func invalidOperations() []operation {
	putRoute := func(fields string) step { return httpCall(http.MethodPut, "routes/invalid", "{"+fields+"}") }
	return []operation{
		{id: "bad-field", name: "A route with an unknown field", step: putRoute(`$place, "uri": "/invalid", "team": "a"`), refusal: "team"},
		{id: "bad-plugin", name: "A route with an invalid plugin", step: putRoute(`$place, "uri": "/invalid", "plugins": {"limit-count": {"count": -1}}`), refusal: "count"},
		{id: "bad-service", name: "A route with an unknown service", step: command("apply -f -", `routes: [{id: invalid, service_id: s0x, uri: /invalid}]`), refusal: "s0x"},
		{id: "bad-tie", name: "A route that bypasses a guard", step: putRoute(`$place, "uri": "$prefix/b/*", "methods": ["GET"]`), refusal: "ip-restriction"},
		{id: "bad-key", name: "A consumer with another's key", step: httpCall(http.MethodPut, "consumers/x", `{"username": "x", "plugins": {"key-auth": {"key": "key-10"}}}`), refusal: "c10"},
		{id: "bad-name", name: "`muster get` of an unknown route", step: command("get route/guarded-x"), refusal: "guarded-x"},
		{id: "bad-delete", name: "`muster delete` of an unknown route", step: command("delete route/guarded-x --yes"), refusal: "guarded-x"},
	}
}

func wholeOperations() []operation {
	const oneLineLimit = 1.2
	lint := func(separator string) step {
		return step{func(ctx context.Context, l *lab) error {
			return l.muster(ctx, `{"routes": [`+repeated(`{"id": "r#", "uri": "/r#", "upstream_id": "u", "team": "a"}`, l.routes/2, separator)+`]}`, "lint", "-")
		}, clientSide}
	}
	request := func(separator string) step {
		return step{func(ctx context.Context, l *lab) error {
			body := `{"uri": "/invalid", "upstream_id": "u0", "methods": [` + repeated("#", 10*l.routes, separator) + `]}`
			return httpCall(http.MethodPut, "routes/invalid", body).run(ctx, l)
		}, serverSide}
	}
	return []operation{
		{id: "list", name: "`muster get routes`", step: command("get routes")},
		{id: "search", name: "`muster get --search`", step: command("get routes --search guarded-10")},
		{id: "dump", name: "`muster dump`", step: command("dump")},
		{id: "diff-all", name: "`muster diff` of the group", step: command("diff --delete --exit-zero $file")},
		{id: "sync", name: "`muster sync` without a change", step: command("sync --yes $file")},
		{id: "trace-miss", name: "`muster trace` without a match", step: command("trace $url/missing")},
		{id: "dp-show", name: "`muster dp show`", step: command("dp show " + labGateway)},
		{id: "upstreams", name: "`muster upstream status`", step: command("upstream status")},
		{id: "doctor", name: "`muster doctor`", step: command("doctor")},
		{id: "compile", name: "A first compilation", step: step{run: compileAgain}, only: []side{serverSide, elapsedSide}},
		{id: "errors", name: "`muster lint` of errors on many lines", step: lint(",\n"), refusal: "team", anyShape: true, only: []side{clientSide}},
		{
			id: "errors-line", name: "`muster lint` of errors on one line", step: lint(", "), refusal: "team", anyShape: true, only: []side{clientSide},
			baseline: baseline{"errors", clientSide, oneLineLimit},
		},
		{id: "request", name: "PUT with errors on many lines", step: request(",\n"), refusal: "methods", anyShape: true},
		{
			id: "request-line", name: "PUT with errors on one line", step: request(", "), refusal: "methods", anyShape: true,
			baseline: baseline{"request", serverSide, oneLineLimit},
		},
	}
}

// repeated joins n numbered copies of a text.
func repeated(text string, n int, separator string) string {
	copies := make([]string, n)
	for i := range copies {
		copies[i] = withNumber(text, i)
	}
	return strings.Join(copies, separator)
}

// expand replaces the variables in a step's text. Those of a place describe the first pair of routes.
func (l *lab) expand(text string) string {
	holder, nodes := l.shape.nodeHolder()
	ofService, ofRoute := l.shape.hostsFields(0)
	prefix := l.shape.hosting.prefix(0)
	return strings.NewReplacer(
		"#", fmt.Sprint(l.run),
		"$previous", fmt.Sprint(l.revision-1), "$revision", fmt.Sprint(l.revision), "$next", fmt.Sprint(l.revision+1),
		"$place", l.shape.placeFields(0), "$hosts", ofService+ofRoute, "$prefix", prefix, "$url", "http://"+withNumber(l.shape.hosting.requestHost, 0)+prefix,
		"$holder", holder, "$nodes", nodes, "$token", l.token, "$file", l.filePath(), "$ssl", l.ssl,
	).Replace(text)
}
