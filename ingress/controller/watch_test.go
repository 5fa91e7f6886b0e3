package controller

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"github.com/musterhq/muster/ingress/translate"
)

func TestFind_AForbiddenKindIsWaitedForUnlessTheClusterLacksIt(t *testing.T) {
	for name, c := range map[string]struct {
		status int
		body   string
		absent bool
	}{
		"no such group":   {http.StatusNotFound, "", true},
		"other kinds":     {http.StatusOK, `{"groupVersion": "example.com/v1", "resources": [{"name": "routes"}]}`, true},
		"installed":       {http.StatusOK, `{"groupVersion": "example.com/v1", "resources": [{"name": "policies"}]}`, false},
		"discovery fails": {http.StatusServiceUnavailable, "", false},
		"not a list":      {http.StatusOK, "{}", false},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path != "/apis/example.com/v1" {
					w.WriteHeader(http.StatusForbidden)
					return
				}
				w.WriteHeader(c.status)
				_, _ = io.WriteString(w, c.body)
			}))
			defer server.Close()
			api, err := rest.UnversionedRESTClientFor(dynamic.ConfigFor(&rest.Config{Host: server.URL}))
			if err != nil {
				t.Fatal(err)
			}
			w := newWatcher(Config{Kube: dynamic.New(api), Discovery: api})
			_, err = w.find(t.Context(), translate.Kind{Name: "Policy", Group: "example.com", Resource: "policies", Versions: []string{"v1"}})
			if apierrors.IsNotFound(err) != c.absent || apierrors.IsForbidden(err) == c.absent {
				t.Errorf("got %v; the kind is absent: %t", err, c.absent)
			}
		})
	}
}
