package supervisor

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
)

// ReadOnlyAdmin serves the paths of Envoy's admin interface that change nothing and show no secret.
// Its /ready reports the result of Ready, in Envoy's format.
func (s *Supervisor) ReadOnlyAdmin() http.Handler {
	paths := []string{"/stats", "/stats/prometheus", "/listeners", "/clusters", "/memory"}
	transport := newAdmin(s.adminSocket).transport // its own, so that slow scrapers do not delay Ready
	mux := http.NewServeMux()
	for _, path := range paths {
		proxy := httputil.ReverseProxy{
			Transport: transport,
			Rewrite: func(r *httputil.ProxyRequest) {
				r.Out.URL = &url.URL{Scheme: "http", Host: "envoy", Path: path, RawQuery: r.In.URL.RawQuery}
				r.Out.Body, r.Out.ContentLength, r.Out.TransferEncoding = nil, 0, nil
			},
			ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) {
				http.Error(w, "no response from Envoy", http.StatusServiceUnavailable)
			},
			ErrorLog: slog.NewLogLogger(s.cfg.Logger.Handler(), slog.LevelDebug),
		}
		if strings.HasPrefix(path, "/stats") {
			mux.Handle("GET "+path, s.flushFirst(proxy))
		} else {
			mux.Handle("GET "+path, &proxy)
		}
	}
	mux.HandleFunc("GET /ready", func(w http.ResponseWriter, _ *http.Request) {
		switch err := s.Ready(); {
		case err == nil:
			fmt.Fprintln(w, "LIVE")
		case errors.Is(err, errStopping), errors.Is(err, errDraining):
			http.Error(w, "DRAINING", http.StatusServiceUnavailable)
		default:
			http.Error(w, "INITIALIZING", http.StatusServiceUnavailable)
		}
	})
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "this port serves only GET /ready, "+strings.Join(paths, ", ")+
			"; Envoy's full admin interface is on the agent's admin.sock", http.StatusForbidden)
	})
	return mux
}
