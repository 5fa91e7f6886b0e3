package daemon

import (
	"cmp"
	"context"
	"net/url"
	"path/filepath"
	"time"

	"github.com/musterhq/muster/cmd/muster/bootstrap"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// JoinEnvoy gets an Envoy's certificate for a token, or renews the one in dir if that is due, and puts its
// files, group and servers into the bootstrap.
func JoinEnvoy(ctx context.Context, a *cmdline.App, token, dir string, e *bootstrap.Envoy, tls *bootstrap.TLS) error {
	if tls.CAFile+tls.CertFile+tls.KeyFile != "" {
		return cmdline.Usagef("a join token provides the certificate: omit --servers-ca-file, --servers-cert-file and --servers-key-file")
	}
	dir, err := filepath.Abs(a.Env.Path(cmp.Or(dir, "muster-"+url.PathEscape(e.NodeID)))) // Envoy may start elsewhere
	if err != nil {
		return err
	}
	if j := (joining{token: token, dir: dir}); !j.joins(a.Env) {
		return cmdline.Usagef("the join token is missing: set --join-token or %s", JoinTokenEnv)
	}
	log, err := a.NewLogger("warn", "text")
	if err != nil {
		return err
	}
	k, err := validKeeper(ctx, a.Env, token, "", dir, join.KeeperConfig{Role: musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, ID: e.NodeID, Servers: e.Servers, Logger: log})
	if err != nil {
		return err
	}
	if e.Group = k.Identity().Subject().Group; a.Group != "" && a.Group != e.Group {
		return cmdline.Usagef("the certificate in %s is for group %s, not for %s", dir, e.Group, a.Group)
	}
	if err := k.Update(ctx); err != nil { // no failure: the Envoy needs its bootstrap all the same
		a.Say("The certificate could not be renewed: %s", err)
	}
	identity, authorities := k.Files()
	e.Servers = k.Servers()
	*tls = bootstrap.TLS{CAFile: authorities, CertFile: identity, KeyFile: identity, SDSDir: cmp.Or(tls.SDSDir, dir), ServerID: k.Identity().Upstreams()}
	a.Say("The certificate in %s expires on %s. Envoy does not renew it: run this command daily, or use muster agent --envoy.",
		dir, k.Identity().Expires().Format(time.RFC3339))
	return nil
}
