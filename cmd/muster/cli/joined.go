package cli

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"strings"

	"github.com/musterhq/muster/join"
	"github.com/musterhq/muster/join/spire"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/auth"
)

// joinTokenEnv holds the join token if no flag does.
const joinTokenEnv = "MUSTER_JOIN_TOKEN"

// joinToken returns a given token, else that of the environment.
func (a *app) joinToken(given string) string { return cmp.Or(given, a.env.getenv(joinTokenEnv)) }

// spiffeHelp describes the setting spiffe_socket.
const spiffeHelp = "socket of a SPIRE agent's Workload API, which issues and renews the certificate"

// joined returns the keeper of a process's certificate, below dir, if the process has a join token or
// the socket of a workload API; else nil.
func (a *app) joined(ctx context.Context, token, socket, dir string, cfg join.KeeperConfig) (*join.Keeper, error) {
	cfg.Token, cfg.Dir = a.joinToken(token), filepath.Join(a.env.path(dir), "tls")
	switch {
	case cfg.Token == "" && socket == "":
		return nil, nil
	case cfg.Token != "" && socket != "":
		return nil, usagef("both a join token and --spiffe-socket are set: use only one")
	case dir == "":
		return nil, usagef("a join token or --spiffe-socket needs a directory to store the certificate in")
	case socket != "":
		path, err := filepath.Abs(a.env.path(strings.TrimPrefix(socket, "unix:")))
		if err == nil {
			cfg.Source, err = spire.Source("unix://" + path)
		}
		if err != nil {
			return nil, usagef("--spiffe-socket: %s", err)
		}
		cfg.Dir = filepath.Join(a.env.path(dir), "spiffe") // a server takes what is in tls for its own authority's
	}
	k, err := join.NewKeeper(ctx, cfg)
	if err != nil {
		return nil, &failure{err: err, code: exitUnavailable}
	}
	return k, nil
}

// serverSVID gives the ports of a server that have no files the certificate of a workload API. The keeper
// is nil without a socket.
func (a *app) serverSVID(ctx context.Context, socket string, cfg *server.Config) (*join.Keeper, error) {
	if socket == "" {
		return nil, nil
	}
	k, err := a.joined(ctx, cfg.JoinToken, socket, cfg.DataDir, join.KeeperConfig{Role: musterv1.JoinRole_JOIN_ROLE_SERVER, ID: cfg.ServerID, Logger: cfg.Logger})
	if err != nil {
		return nil, err
	}
	identity, authorities := k.Files()
	cfg.AdminTLS = cmp.Or(cfg.AdminTLS, auth.TLSFiles{CertFile: identity, KeyFile: identity})
	cfg.XDSTLS = cmp.Or(cfg.XDSTLS, auth.TLSFiles{CertFile: identity, KeyFile: identity, ClientCAFile: authorities})
	cfg.RaftTLS = cmp.Or(cfg.RaftTLS, raftstore.TLSFiles{CertFile: identity, KeyFile: identity, CAFile: authorities})
	cfg.TrustDomain = cmp.Or(cfg.TrustDomain, k.Identity().TrustDomain())
	return k, nil
}

// renewing runs a process and meanwhile renews its certificate, if k is not nil.
func renewing(ctx context.Context, k *join.Keeper, run func(context.Context) error) error {
	if k == nil {
		return run(ctx)
	}
	renewal, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- k.Run(renewal) }()
	err := run(ctx)
	stop()
	return errors.Join(err, <-ended)
}
