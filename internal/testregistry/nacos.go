package testregistry

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

// Nacos is the handler of a Nacos server with the context path /nacos. The zero value is Nacos 2 without
// authentication. Set the fields before the first request; the methods are safe for concurrent use.
type Nacos struct {
	// V3 makes it Nacos 3.0 with the v1 API switched off, which then responds with status 410.
	V3 bool
	// User and Password switch authentication on.
	User, Password string
	// DeniedNamespace is one that the user may not read.
	DeniedNamespace string

	mu       sync.Mutex
	services map[Service][]Instance
	tokens   []string // that are valid
	expiries int      // the calls of ExpireTokens
	logins   int
}

// Service names a service. An empty Namespace is "public", and an empty Group is "DEFAULT_GROUP".
type Service struct{ Namespace, Group, Name string }

func (s Service) withDefaults() Service {
	return Service{cmp.Or(s.Namespace, "public"), cmp.Or(s.Group, "DEFAULT_GROUP"), s.Name}
}

// Instance is a registered instance. Nacos's clients register a Weight of 1; one of 0 asks for no requests.
type Instance struct {
	IP                  string
	Port                int
	Weight              float64
	Unhealthy, Disabled bool
	Metadata            map[string]string
	// Cluster is DEFAULT if it is empty.
	Cluster string
}

// Set replaces the instances of a service.
func (n *Nacos) Set(s Service, instances ...Instance) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.services == nil {
		n.services = map[Service][]Instance{}
	}
	n.services[s.withDefaults()] = slices.Clone(instances)
}

// ExpireTokens makes all issued tokens invalid.
func (n *Nacos) ExpireTokens() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.tokens = nil
	n.expiries++
}

// Logins counts the logins, also the refused ones.
func (n *Nacos) Logins() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.logins
}

// TokenPrefix begins every access token, so that tests can search logs for one.
const TokenPrefix = "nacos-token-"

// ServeHTTP serves the login and the list of instances.
func (n *Nacos) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	status, body := n.respond(r)
	writeJSON(w, status, body)
}

func failure(status int, message string) (int, object) {
	return status, object{"status": status, "error": http.StatusText(status), "message": message}
}

func (n *Nacos) respond(r *http.Request) (int, object) {
	n.mu.Lock()
	defer n.mu.Unlock()
	handle, v3 := n.list, false
	switch r.Method + " " + r.URL.Path {
	case "GET /nacos/v1/ns/instance/list":
	case "GET /nacos/v3/client/ns/instance/list":
		v3 = true
	case "POST /nacos/v1/auth/login":
		handle = n.login
	case "POST /nacos/v3/auth/user/login":
		handle, v3 = n.login, true
	default:
		return failure(http.StatusNotFound, "No message available")
	}
	switch {
	case v3 && !n.V3:
		return failure(http.StatusNotFound, "No message available")
	case !v3 && n.V3:
		return failure(http.StatusGone, "Current API will be deprecated")
	}
	return handle(r)
}

func (n *Nacos) login(r *http.Request) (int, object) {
	n.logins++
	switch {
	case r.FormValue("username") != n.User, r.FormValue("password") != n.Password && n.V3:
		return failure(http.StatusInternalServerError, "user not found!")
	case r.FormValue("password") != n.Password:
		return failure(http.StatusForbidden, "user not found!")
	}
	// A real token is a JWT of the user and an expiry in seconds, so logins within a second get the same.
	token := fmt.Sprint(TokenPrefix, n.expiries, "-", time.Now().Unix())
	n.tokens = append(n.tokens, token)
	return http.StatusOK, object{"accessToken": token, "tokenTtl": 18000, "globalAdmin": false, "username": n.User}
}

func (n *Nacos) list(r *http.Request) (int, object) {
	if n.User != "" && !slices.Contains(n.tokens, cmp.Or(r.Header.Get("accessToken"), r.FormValue("accessToken"))) {
		return failure(http.StatusForbidden, "token expired!")
	}
	s := Service{r.FormValue("namespaceId"), r.FormValue("groupName"), r.FormValue("serviceName")}.withDefaults()
	if s.Name == "" {
		return failure(http.StatusBadRequest, "Param 'serviceName' is required.")
	}
	if s.Namespace == n.DeniedNamespace {
		return failure(http.StatusForbidden, "authorization failed!")
	}
	cluster := r.FormValue("clusters")
	if n.V3 {
		cluster = cmp.Or(r.FormValue("clusterName"), "DEFAULT")
	} else if group, service, grouped := strings.Cut(s.Name, "@@"); grouped {
		s.Group, s.Name = group, service
	}
	name, hosts := s.Group+"@@"+s.Name, []object{}
	for _, in := range n.services[s] {
		in.Cluster = cmp.Or(in.Cluster, "DEFAULT")
		if in.Disabled || (cluster != "" && in.Cluster != cluster) || (in.Unhealthy && r.FormValue("healthyOnly") == "true") {
			continue
		}
		if in.Metadata == nil {
			in.Metadata = map[string]string{}
		}
		hosts = append(hosts, object{
			"instanceId": fmt.Sprintf("%s#%d#%s#%s", in.IP, in.Port, in.Cluster, name), "ip": in.IP, "port": in.Port, "weight": in.Weight,
			"healthy": !in.Unhealthy, "enabled": true, "ephemeral": true, "clusterName": in.Cluster, "serviceName": name, "metadata": in.Metadata,
		})
	}
	if n.V3 {
		return http.StatusOK, object{"code": 0, "message": "success", "data": hosts}
	}
	return http.StatusOK, object{"name": name, "groupName": s.Group, "clusters": "", "cacheMillis": 10000, "hosts": hosts, "valid": true}
}
