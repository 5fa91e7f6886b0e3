package ops

import (
	"encoding/json"
	"net/http"
)

// Handler serves /healthz, which always succeeds, /readyz, which fails with the error of ready,
// and /metrics.
func Handler(ready func() error, metrics http.Handler) http.Handler {
	mux := http.NewServeMux()
	alive := func(w http.ResponseWriter, _ *http.Request) { write(w, http.StatusOK, "ok", "") }
	mux.HandleFunc("GET /healthz", alive)
	mux.HandleFunc("GET /livez", alive)
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if err := ready(); err != nil {
			write(w, http.StatusServiceUnavailable, "not ready", err.Error())
			return
		}
		write(w, http.StatusOK, "ready", "")
	})
	mux.Handle("GET /metrics", metrics)
	return mux
}

func write(w http.ResponseWriter, code int, state, reason string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(struct {
		Status string `json:"status"`
		Reason string `json:"reason,omitempty"`
	}{state, reason})
}
