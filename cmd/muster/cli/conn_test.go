package cli

import (
	"bytes"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/testmode"
)

func TestUnavailable_NamesTheCause(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	secure := httptest.NewUnstartedServer(http.NotFoundHandler())
	secure.EnableHTTP2 = true
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.StartTLS()
	t.Cleanup(secure.Close)
	addr := secure.Listener.Addr().String()
	for name, test := range map[string]struct{ addr, want string }{
		"plaintext to a TLS port":            {"http://" + addr, "does not accept plaintext gRPC"},
		"an unknown authority":               {"https://" + addr, "certificate signed by unknown authority"},
		"an unknown authority, others away":  {"https://127.0.0.1:1,https://" + addr + ",https://127.0.0.1:2", "certificate signed by unknown authority"},
		"nothing listens at any address":     {"https://127.0.0.1:1,https://127.0.0.1:2", "connection refused"},
		"the certificate is somebody else's": {"https://" + addr + ",https://127.0.0.1:2", "--ca-file"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var stderr bytes.Buffer
			env := Env{Stdin: strings.NewReader(""), Stdout: &stderr, Stderr: &stderr, Now: time.Now,
				LookupEnv: func(string) (string, bool) { return "", false }}
			if code := Run(t.Context(), []string{"group", "list", "--addr", test.addr}, env); code != cmdline.ExitUnavailable {
				t.Errorf("exit code %d", code)
			}
			if !strings.Contains(stderr.String(), test.want) {
				t.Errorf("got %s\nwant %s", &stderr, test.want)
			}
		})
	}
}
