package registry

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/discovery"
)

// loginPause is the time without logins after one that failed, or whose token was refused. Each costs Nacos a password
// hash, so their number must not grow with the services.
const loginPause = 5 * time.Second

// nacos is a server whose base ends before the API's version.
type nacos struct {
	*httpServer
	list, login nacosAPI
	// loginLock is a mutex whose wait a context ends. It guards the outcome of the last login, and the pause.
	loginLock chan struct{}
	token     string
	loginErr  error
	nextLogin time.Time
}

// nacosAPI is an operation's paths in v1 and v3. Nacos 2 lacks the second, and Nacos 3 may lack the first.
type nacosAPI struct {
	paths     [2]string
	preferred atomic.Int32 // the path that existed last
}

type nacosEntry struct {
	IP               string
	Port, Weight     json.Number
	Healthy, Enabled *bool
	Metadata         struct {
		GRPCPort json.RawMessage `json:"gRPC_port"` // its type matters only to gRPC upstreams
	}
}

// newNacos returns a server with v1 at the path v1 below its base, and v3 at /v3.
func newNacos(s *httpServer, v1 string) *nacos {
	n := &nacos{httpServer: s, loginLock: make(chan struct{}, 1)}
	n.list.paths = [2]string{v1 + "/ns/instance/list", "/v3/client/ns/instance/list"}
	n.login.paths = [2]string{v1 + "/auth/login", "/v3/auth/user/login"}
	return n
}

func (n *nacos) fetch(ctx context.Context, q discovery.Query, _ Options) (List, error) {
	resp, err := n.requestList(ctx, q)
	if err != nil {
		return List{}, err
	}
	var body struct {
		Hosts, Data json.RawMessage
		Code        int
	}
	if json.Unmarshal(resp.body, &body) != nil {
		return List{}, errOtherAPI
	}
	if body.Code != 0 {
		return List{}, fmt.Errorf("error code %d", body.Code)
	}
	if body.Hosts == nil {
		body.Hosts = body.Data
	}
	instances, err := decodeEntries(body.Hosts, func(e nacosEntry) instance { return n.instance(e, q.GRPCPort) })
	if err != nil {
		return List{}, err
	}
	return listOf(ctx, n.names, instances, 0)
}

// requestList repeats a refused request with a new token, since the old one may have expired.
func (n *nacos) requestList(ctx context.Context, q discovery.Query) (resp response, err error) {
	if group, service, grouped := strings.Cut(q.Service, "@@"); grouped { // only v1 splits such a name itself
		q.Group, q.Service = group, service
	}
	var refused string
	for range 2 {
		token, loginErr := n.accessToken(ctx, refused)
		if loginErr != nil {
			return response{}, fmt.Errorf("login: %w", loginErr)
		}
		if refused != "" && token == refused {
			return resp, err
		}
		query := url.Values{}
		for key, value := range map[string]string{"serviceName": q.Service, "namespaceId": q.Namespace, "groupName": q.Group, "accessToken": token} {
			if value != "" {
				query.Set(key, value)
			}
		}
		if resp, err = n.call(ctx, &n.list, "?"+query.Encode(), nil); resp.status != http.StatusForbidden || n.user == nil {
			return resp, err
		}
		refused = token
	}
	n.pauseLogins(ctx) // the user lacks the rights
	return resp, err
}

func (n *nacos) instance(e nacosEntry, grpc bool) instance {
	if e.Healthy == nil {
		return instance{err: errors.New("an entry has no field healthy")}
	}
	in := instance{host: e.IP, weight: numberOr(e.Weight, n.weight), healthy: *e.Healthy && (e.Enabled == nil || *e.Enabled)}
	if in.weight > 0 {
		in.weight = max(1, math.Ceil(in.weight*100-1e-9)) // as floats, 0.07 times 100 is above 7
	}
	if port := e.Metadata.GRPCPort; grpc && port != nil && json.Unmarshal(port, &e.Port) != nil {
		e.Port = ""
	}
	in.port = numberOr(e.Port, -1)
	return in
}

// call tries both versions of an operation.
func (n *nacos) call(ctx context.Context, api *nacosAPI, query string, form url.Values) (resp response, err error) {
	first := api.preferred.Load()
	for _, version := range []int32{first, 1 - first} {
		resp, err = n.send(ctx, request{path: api.paths[version] + query, form: form})
		if resp.status != http.StatusNotFound && resp.status != http.StatusGone && resp.status != http.StatusNotImplemented {
			api.preferred.Store(version)
			break
		}
	}
	return resp, err
}

// accessToken returns a token, or none if the URL has no user. It replaces the refused one unless logins are paused.
// Callers share a login, and also its failure.
func (n *nacos) accessToken(ctx context.Context, refused string) (string, error) {
	if n.user == nil {
		return "", nil
	}
	if !n.lock(ctx) {
		return "", ctx.Err()
	}
	defer n.unlock()
	if (n.token != "" && n.token != refused) || time.Now().Before(n.nextLogin) {
		return n.token, n.loginErr
	}
	token, err := n.logIn(ctx)
	if ctx.Err() != nil {
		return "", ctx.Err() // which says nothing about the next caller's login
	}
	n.token, n.loginErr = token, err
	if err != nil || token == refused { // Nacos repeats a token within a second, or for longer from its cache
		n.nextLogin = time.Now().Add(loginPause)
	}
	return token, err
}

func (n *nacos) pauseLogins(ctx context.Context) {
	if n.lock(ctx) {
		defer n.unlock()
		n.nextLogin = time.Now().Add(loginPause)
	}
}

// lock returns false if ctx ends first.
func (n *nacos) lock(ctx context.Context) bool {
	select {
	case n.loginLock <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (n *nacos) unlock() { <-n.loginLock }

func (n *nacos) logIn(ctx context.Context) (token string, err error) {
	password, _ := n.user.Password()
	resp, err := n.call(ctx, &n.login, "", url.Values{"username": {n.user.Username()}, "password": {password}})
	// Nacos responds to an unknown user with 500, and Nacos 3 also to a wrong password.
	if resp.status == http.StatusInternalServerError || resp.status == http.StatusBadRequest {
		return "", fmt.Errorf("%w%s", err, credentialsHint)
	}
	if err != nil {
		return "", err
	}
	var body struct{ AccessToken string }
	if json.Unmarshal(resp.body, &body) != nil || body.AccessToken == "" {
		return "", errOtherAPI
	}
	return body.AccessToken, nil
}
