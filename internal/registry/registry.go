package registry

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/names"
)

// The caller of [Registry.Fetch] keeps to these numbers of concurrent calls for each registry, since Consul closes a
// client's connections beyond 200. A server gets at most their sum of connections.
const (
	// MaxWaiting bounds the calls with an index.
	MaxWaiting = 90
	// MaxPolls bounds the other calls.
	MaxPolls = 8
)

// Set has the registries of a file. It is safe for concurrent use.
type Set struct {
	// Files are the paths of the other files that the registries need: certificates, tokens and a resolv.conf.
	Files []string

	registries map[string]*Registry
	names      names.Resolver
	closers    []func()
	transports []*http.Transport
}

// Registry returns nil if the file lacks the type, which is never so for dns.
func (s *Set) Registry(registryType string) *Registry { return s.registries[registryType] }

// Close ends lookups and idle connections. Calls of Fetch must have returned.
func (s *Set) Close() {
	s.names.Close()
	for _, closer := range s.closers {
		closer()
	}
	s.CloseIdle()
}

// CloseIdle closes the connections that have no request.
func (s *Set) CloseIdle() {
	for _, t := range s.transports {
		t.CloseIdleConnections()
	}
}

// Registry is the servers of one type.
type Registry struct {
	// Servers has at least one entry, for people: "http://127.0.0.1:8500", "127.0.0.1:8600" or "resolv.conf".
	Servers []string
	// Interval is the time between polls.
	Interval time.Duration
	// MaxWait is how long a server may hold a request with an index; 0 if none waits. Consul counts the connection
	// for that long even if the client closes it.
	MaxWait time.Duration

	sources []source // one for each server
}

// source is one server.
type source interface {
	fetch(ctx context.Context, q discovery.Query, o Options) (List, error)
}

func (r *Registry) add(server string, s source) {
	r.Servers, r.sources = append(r.Servers, server), append(r.sources, s)
}

// List is a registry's response to a query.
type List struct {
	// Nodes are the healthy instances, resolved, merged and sorted, so that equal lists are slices.Equal.
	Nodes []discovery.Node
	// Instances counts what the registry lists, healthy or not.
	Instances int
	// Skipped says how many entries are invalid or do not resolve, and why the first. If that leaves no node, Fetch
	// fails instead.
	Skipped error
	// Index is Consul's, to wait on. It is 0 if the query must be polled: for other types, without keepalive, after
	// an empty list, and if an instance has a host name.
	Index uint64
	// Version is Consul's index, also if the query must be polled. A deregistration raises it. Lost rights do not, and
	// neither does lost data, until other changes have made up for it.
	Version uint64
	// Filtered is set if Consul says that the token's rights hide instances, which Consul 1.7 never does.
	Filtered bool
}

// Options are those of one request. The zero value makes it a poll.
type Options struct {
	// Index is that of the last List. It makes Consul hold the request until the list changes.
	Index uint64
	// Limit shortens the wait that the file sets, if it is above 0.
	Limit time.Duration
}

// Fetch asks the server at a position in Servers once, within the registry's timeouts. Errors name neither the
// registry nor the server. Fetch is safe for concurrent use.
func (r *Registry) Fetch(ctx context.Context, server int, q discovery.Query, o Options) (List, error) {
	if err := q.Check(); err != nil {
		return List{}, err
	}
	list, err := r.sources[server].fetch(ctx, q, o)
	if ctx.Err() != nil {
		return List{}, ctx.Err() // the server is not at fault, and lookups may have been cut short
	}
	return list, err
}

// SeesInstances reports whether the token can read an instance of any service at a server of Consul, which responds to
// a token without rights with empty lists. It makes a few polls, and is false for the other types.
func (r *Registry) SeesInstances(ctx context.Context, server int) (bool, error) {
	if c, ok := r.sources[server].(*consul); ok {
		return c.seesInstances(ctx)
	}
	return false, nil
}

// serverError is a failure that concerns all queries to a server.
type serverError string

func (e serverError) Error() string { return string(e) }

// ServerFault reports whether an error of Fetch says that the server itself failed: by no connection, a timeout, TLS,
// a 5xx status, another API or a [StaleError]. It is false for what may concern one query: 400, 401, 403, SERVFAIL, and
// a list that is too large or has no valid entry.
func ServerFault(err error) bool {
	_, ok := errors.AsType[serverError](err)
	return ok
}
