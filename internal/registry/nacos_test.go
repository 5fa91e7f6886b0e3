package registry

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/testregistry"
)

// inMemory serves requests without sockets, so that a test can use a fake clock.
type inMemory struct{ http.Handler }

func (h inMemory) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Result(), r.Context().Err()
}

func nacosClient(handler http.Handler, user, password string) *nacos {
	transport := &http.Transport{}
	transport.RegisterProtocol("http", inMemory{handler})
	return newNacos(&httpServer{base: "http://127.0.0.1:1/nacos", user: url.UserPassword(user, password), timeout: time.Second, transport: transport}, "/v1")
}

func TestNacos_LoginsDoNotGrowWithTheServices(t *testing.T) {
	for name, c := range map[string]struct {
		v3                              bool
		user, password, namespace, want string
	}{
		"a wrong password":            {false, "gateway", "old", "", "login: status 403"},
		"a wrong password at Nacos 3": {true, "gateway", "old", "", "login: status 500"},
		"an unknown user":             {false, "other", "right", "", "login: status 500"},
		"an unknown user at Nacos 3":  {true, "other", "right", "", "login: status 500"},
		"a user without rights":       {false, "gateway", "right", "denied", "status 403"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := &testregistry.Nacos{V3: c.v3, User: "gateway", Password: "right", DeniedNamespace: "denied"}
				n, q := nacosClient(server, c.user, c.password), discovery.Query{Service: "a", Namespace: c.namespace}
				const seconds = 60
				for range seconds {
					for range 40 {
						if _, err := n.fetch(t.Context(), q, Options{}); err == nil || !strings.HasPrefix(err.Error(), c.want) || !strings.HasSuffix(err.Error(), credentialsHint) {
							t.Fatalf("got %v, want %q and the hint", err, c.want)
						}
					}
					time.Sleep(time.Second)
				}
				if got, want := server.Logins(), int(seconds*time.Second/loginPause); got < want || got > want+1 {
					t.Errorf("%d logins in %d s, want %d", got, seconds, want)
				}

				server.User, server.Password, server.DeniedNamespace = c.user, c.password, ""
				server.ExpireTokens()
				time.Sleep(loginPause)
				if _, err := n.fetch(t.Context(), q, Options{}); err != nil {
					t.Errorf("after the correction: %v", err)
				}
			})
		})
	}
}

func TestNacos_ALoginThatHangsIsSharedUnlessItsCallerLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logins := 0
		n := nacosClient(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			logins++
			<-r.Context().Done()
		}), "gateway", "right")
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := n.fetch(ctx, discovery.Query{Service: "a"}, Options{}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("for a caller that leaves: %v", err)
		}
		var queries sync.WaitGroup
		for range MaxPolls {
			queries.Go(func() {
				if _, err := n.fetch(t.Context(), discovery.Query{Service: "a"}, Options{}); !ServerFault(err) || err.Error() != "login: timeout" {
					t.Errorf("got %v", err)
				}
			})
		}
		queries.Wait()
		if logins != 2 {
			t.Errorf("%d logins, want 2", logins)
		}
	})
}
