package gateway

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/musterhq/muster/internal/testwait"
)

func TestRemoteKeys_OverTime(t *testing.T) {
	keyNamed := func(id string) jose.JSONWebKey {
		return jose.JSONWebKey{KeyID: id, Key: []byte(strings.Repeat(id, 32))}
	}
	var published atomic.Value // the id of the key; without one the provider hangs, and then fails
	var fetches, elapsed atomic.Int64
	release := make(chan struct{})
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fetches.Add(1)
		if id := published.Load().(string); id != "" {
			_ = json.NewEncoder(w).Encode(map[string]any{"keys": []any{map[string]string{"kty": "unknown"}, keyNamed(id)}})
			return
		}
		select {
		case <-release:
		case <-r.Context().Done():
		}
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	t.Cleanup(provider.Close)
	l, start := bareLab(t), time.Now()
	l.gw.now = func() time.Time { return start.Add(time.Duration(elapsed.Load())) }
	l.apply(edsCluster("keys", provider.Listener.Addr().String())...)
	config := fromJSON(&jwtv3.JwtAuthentication{}, `{"providers": {"p": {"forward": true, "fromHeaders": [{"name": "authorization"}],
		"remoteJwks": {"httpUri": {"uri": "http://id.test/keys", "cluster": "keys", "timeout": "600s"}}}}}`)
	var filter *jwtFilter
	want := func(what, id string, admitted bool, fetched int64) {
		t.Helper()
		signer, _ := jose.NewSigner(jose.SigningKey{Algorithm: jose.HS256, Key: keyNamed(id)}, nil)
		token, err := jwt.Signed(signer).Claims(map[string]any{"sub": "ann"}).Serialize()
		if err != nil {
			t.Fatal(err)
		}
		if filter, err = newJWTFilter(config, filter); err != nil { // keys outlive a change of configuration
			t.Fatal(err)
		}
		x := &exchange{in: httptest.NewRequest(http.MethodGet, "/", nil), gw: l.gw, table: l.gw.table.Load(), on: &listenerServer{upgrades: t.Context()}}
		x.in.Header.Set("Authorization", token)
		if err := filter.providers["p"].admit(x); (err == nil) != admitted {
			t.Fatalf("%s: %v", what, err)
		}
		testwait.Until(t, what, func() bool { return fetches.Load() == fetched })
	}

	published.Store("a")
	want("the first key", "a", true, 1)
	published.Store("b")
	want("an unknown key right after a fetch", "b", false, 1)
	elapsed.Add(int64(keysMinAge))
	want("a new key", "b", true, 2)
	want("a withdrawn key", "a", false, 2)
	published.Store("c")
	elapsed.Add(int64(time.Hour))
	want("a key that was withdrawn while no requests came", "b", false, 3)

	published.Store("")
	elapsed.Add(int64(keysMaxAge))
	want("the provider hangs", "c", true, 4)
	want("the provider still hangs", "c", true, 4)
	close(release)
	want("an unknown key while it fails", "d", false, 4)
	want("the last key while it fails", "c", true, 4)
	if failing := l.gw.plugins.FailingDependencies(); len(failing) != 1 || !strings.Contains(failing[0].GetCause(), "temporarily unavailable: status 503") {
		t.Errorf("failing dependencies: %v", failing)
	}
}
