package server

import (
	"bytes"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/join"
)

func TestServer_TakesItsAuthorityFromFiles(t *testing.T) {
	t.Parallel()
	given, err := join.NewAuthority("example.org", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	kept, _ := given.Kept()
	file := filepath.Join(t.TempDir(), "authority.pem")
	if err := os.WriteFile(file, append(given.PEM(), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: kept.GetKey()})...), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg := testConfig(t)
	cfg.Insecure, cfg.AuthorityCertFile, cfg.AuthorityKeyFile = false, file, file
	n := start(t, cfg)
	testwait.Until(t, "the cluster has that authority", func() bool {
		return bytes.Equal(n.srv.State().Authority().GetCertificate(), kept.GetCertificate())
	})

	leaf, _ := join.Files(filepath.Join(cfg.DataDir, "tls"))
	cfg.DataDir, cfg.AuthorityCertFile, cfg.AuthorityKeyFile = t.TempDir(), leaf, leaf
	if _, err := New(cfg); err == nil || !strings.Contains(err.Error(), "must be a valid CA certificate") {
		t.Errorf("with a server's certificate as authority: %v", err)
	}
}
