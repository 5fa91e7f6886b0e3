package random

import (
	"encoding/json"
	"net/http"
	"strings"

	"github.com/musterhq/muster/test/e2e/internal/model"
)

// Policy returns the service behind $policy, which forward-auth, auth-request, opa and authz-keycloak ask.
// It decides as the model expects, from what the data plane tells it.
func Policy() http.Handler {
	mux := http.NewServeMux()
	for pattern, prefix := range map[string]string{"/auth": "X-Forwarded-", "/original": "X-Original-"} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			path, _, _ := strings.Cut(r.Header.Get(prefix+"Uri"), "?")
			role, allowed := model.Policy(r.Header.Get("X-Token"), r.Header.Get(prefix+"Method"), path, r.Header.Get("X-Forwarded-For"))
			if role != "" {
				w.Header().Set("X-Role", role)
			}
			if !allowed {
				w.WriteHeader(http.StatusForbidden)
			}
		})
	}
	mux.HandleFunc("/v1/data/p", func(w http.ResponseWriter, r *http.Request) {
		var query struct {
			Input struct {
				Request struct {
					Method, Path string
					Headers      map[string]any
				}
				Var struct {
					Client string `json:"remote_addr"`
				}
			}
		}
		if err := json.NewDecoder(r.Body).Decode(&query); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		request := query.Input.Request
		token, _ := request.Headers["x-token"].(string)
		role, allowed := model.Policy(token, request.Method, request.Path, query.Input.Var.Client)
		result := map[string]any{"allow": allowed}
		if role != "" {
			result["headers"] = map[string]string{"x-role": role}
		}
		_ = json.NewEncoder(w).Encode(map[string]any{"result": result}) // the client may have left
	})
	mux.HandleFunc("/token", func(w http.ResponseWriter, r *http.Request) {
		if !model.KeycloakGrants(r.Header.Get("Authorization")) {
			w.WriteHeader(http.StatusForbidden)
		}
		_, _ = w.Write([]byte(`[{"rsname": "orders"}]`))
	})
	return mux
}
