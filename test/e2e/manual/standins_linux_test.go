package manual

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/cmd/muster/echo"
)

const (
	// providerName is the stand-in that issues tokens.
	providerName = "provider"
	// seenHeader has the request as any other stand-in has received it. The response to a WebSocket's handshake has no body for that.
	seenHeader = "Seen-Request"
)

// startStandIns starts a server for each NAME=IP:PORT in the shell's namespaces, where NAME then resolves to IP.
func startStandIns(s *shell, servers ...string) {
	s.t.Helper()
	s.must(role + "=stand-ins muster " + strings.Join(servers, " ") + " > stand-ins.log 2>&1 &")
	s.until("test -s stand-ins.log")
	s.must("cat stand-ins.log && grep -qx ready stand-ins.log")
}

// serveStandIns is the process of startStandIns. It returns only on failure.
func serveStandIns(servers []string) error {
	hosts, failed := "127.0.0.1 localhost\n", make(chan error, len(servers))
	for _, server := range servers {
		name, address, _ := strings.Cut(server, "=")
		ip, _, _ := strings.Cut(address, ":")
		hosts += ip + " " + name + "\n"
		handler, err := standIn(name)
		listener, listenErr := new(net.ListenConfig).Listen(context.Background(), "tcp", address)
		if err := errors.Join(err, listenErr); err != nil {
			return err
		}
		go func() { failed <- (&http.Server{Handler: handler, ReadHeaderTimeout: time.Minute}).Serve(listener) }()
	}
	file := filepath.Join(os.TempDir(), "hosts")
	if err := errors.Join(os.WriteFile(file, []byte(hosts), 0o600), unix.Mount(file, "/etc/hosts", "", unix.MS_BIND, "")); err != nil {
		return err
	}
	fmt.Println("ready")
	return <-failed
}

func standIn(name string) (http.Handler, error) {
	if name == providerName {
		return tokenIssuer("http://localhost:8080/realms/tools")
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		seen, _ := json.Marshal(echo.Answer{Upstream: name, Path: r.URL.RequestURI(), Headers: r.Header}) // of strings
		w.Header().Set(seenHeader, string(seen))
		w.Header().Set("Content-Type", cmp.Or(r.Header.Get("Respond-With"), "application/json"))
		if r.Header.Get("Upgrade") == "" {
			return
		}
		w.Header().Set("Connection", "Upgrade")
		w.Header().Set("Upgrade", "websocket")
		w.WriteHeader(http.StatusSwitchingProtocols)
		if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
			_ = conn.Close()
		}
	}), nil
}

// tokenIssuer has a discovery document and keys, and signs a token for the audience in /token?aud=.
func tokenIssuer(issuer string) (http.Handler, error) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return nil, err
	}
	private := jose.JSONWebKey{Key: key, KeyID: "1", Algorithm: string(jose.RS256), Use: "sig"}
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.RS256, Key: private}, nil)
	if err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/realms/tools/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(map[string]string{"issuer": issuer, "jwks_uri": issuer + "/keys"})
	})
	mux.HandleFunc("/realms/tools/keys", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{private.Public()}})
	})
	mux.HandleFunc("/token", func(w http.ResponseWriter, r *http.Request) {
		claims := jwt.Claims{Issuer: issuer, Subject: "ann", Audience: jwt.Audience{r.FormValue("aud")}, Expiry: jwt.NewNumericDate(time.Now().Add(time.Hour))}
		token, err := jwt.Signed(signer).Claims(claims).Serialize()
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_, _ = fmt.Fprint(w, token)
	})
	return mux, nil
}
