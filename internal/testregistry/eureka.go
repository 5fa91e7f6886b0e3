package testregistry

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
)

// eureka has instances as they were registered, by application and id.
type eureka struct {
	mu   sync.Mutex
	apps map[string]map[string]object
}

// NewEureka returns the handler of a Eureka without caches, below /eureka. It registers, overrides, cancels and lists.
func NewEureka() http.Handler {
	e, mux := &eureka{apps: map[string]map[string]object{}}, http.NewServeMux()
	for pattern, handle := range map[string]func(http.ResponseWriter, *http.Request, map[string]object){
		"GET /eureka/apps/{app}":             listInstances,
		"POST /eureka/apps/{app}":            registerInstance,
		"PUT /eureka/apps/{app}/{id}/status": overrideStatus,
		"DELETE /eureka/apps/{app}/{id}":     cancelInstance,
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			e.mu.Lock()
			defer e.mu.Unlock()
			name := strings.ToUpper(r.PathValue("app"))
			if e.apps[name] == nil {
				e.apps[name] = map[string]object{}
			}
			if id := r.PathValue("id"); id != "" && e.apps[name][id] == nil {
				w.WriteHeader(http.StatusNotFound)
				return
			}
			handle(w, r, e.apps[name])
		})
	}
	return mux
}

func listInstances(w http.ResponseWriter, _ *http.Request, app map[string]object) {
	if len(app) == 0 {
		w.WriteHeader(http.StatusNotFound)
		return
	}
	writeJSON(w, http.StatusOK, object{"application": object{"instance": slices.Collect(maps.Values(app))}})
}

// registerInstance keeps an earlier override, which applies only while the instance is neither DOWN nor STARTING.
func registerInstance(w http.ResponseWriter, r *http.Request, app map[string]object) {
	var body struct{ Instance object }
	if json.NewDecoder(r.Body).Decode(&body) != nil || body.Instance == nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	in, id := body.Instance, fmt.Sprint(body.Instance["instanceId"])
	override := cmp.Or[any](app[id]["overriddenStatus"], "UNKNOWN")
	if override != "UNKNOWN" && in["status"] != "DOWN" && in["status"] != "STARTING" {
		in["status"] = override
	}
	in["overriddenStatus"], app[id] = override, in
	w.WriteHeader(http.StatusNoContent)
}

func overrideStatus(_ http.ResponseWriter, r *http.Request, app map[string]object) {
	// Eureka ignores an override that is the instance's status already.
	if in, value := app[r.PathValue("id")], r.FormValue("value"); in["status"] != value {
		in["status"], in["overriddenStatus"] = value, value
	}
}

func cancelInstance(_ http.ResponseWriter, r *http.Request, app map[string]object) {
	delete(app, r.PathValue("id"))
}
