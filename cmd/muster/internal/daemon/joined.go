package daemon

import (
	"cmp"
	"context"
	"path/filepath"
	"strings"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/join"
	"github.com/musterhq/muster/join/spire"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/auth"
)

// JoinTokenEnv holds the join token if no flag does.
const JoinTokenEnv = "MUSTER_JOIN_TOKEN"

// joinTokenOrEnv returns a given token, else that of the environment.
func joinTokenOrEnv(env cmdline.Env, given string) string {
	return cmp.Or(given, env.Getenv(JoinTokenEnv))
}

// spiffeHelp describes the setting spiffe_socket.
const spiffeHelp = "socket of a SPIRE agent's Workload API, which issues and renews the certificate"

// hasJoined reports whether a process has stored a certificate from a join token below dir.
func hasJoined(env cmdline.Env, dir string) bool {
	return dir != "" && join.Joined(joinDir(env, dir))
}

func joinDir(env cmdline.Env, dir string) string { return filepath.Join(env.Path(dir), "tls") }

func checkCertificateSource(token, socket string) error {
	if token != "" && socket != "" {
		return cmdline.Usagef("both a join token and --spiffe-socket are set: use only one")
	}
	return nil
}

// keeperConfig adds to cfg where a process gets its certificate, and where below dir it stores it.
func keeperConfig(env cmdline.Env, token, socket, dir string, cfg join.KeeperConfig) (join.KeeperConfig, error) {
	cfg.Token, cfg.Dir = joinTokenOrEnv(env, token), joinDir(env, dir)
	if err := checkCertificateSource(cfg.Token, socket); err != nil {
		return cfg, err
	}
	switch {
	case dir == "":
		return cfg, cmdline.Usagef("a join token or --spiffe-socket needs a directory to store the certificate in")
	case socket != "":
		path, err := filepath.Abs(env.Path(strings.TrimPrefix(socket, "unix:")))
		if err == nil {
			cfg.Source, err = spire.Source("unix://" + path)
		}
		if err != nil {
			return cfg, cmdline.Usagef("--spiffe-socket: %s", err)
		}
		cfg.Dir = filepath.Join(env.Path(dir), "spiffe") // a server takes what is in tls for its own authority's
	}
	return cfg, nil
}

// validKeeper returns a keeper with a valid certificate, for a command that is of no use without one.
func validKeeper(ctx context.Context, env cmdline.Env, token, socket, dir string, cfg join.KeeperConfig) (*join.Keeper, error) {
	cfg, err := keeperConfig(env, token, socket, dir, cfg)
	if err != nil {
		return nil, err
	}
	k, err := join.NewKeeper(ctx, cfg)
	if err != nil {
		return nil, &cmdline.Failure{Err: err, Code: cmdline.ExitUnavailable}
	}
	return k, nil
}

// joining says how an agent, gateway or relay may get its certificate.
type joining struct {
	token, socket, dir string
	// files: certificate files are configured, which take precedence over a stored certificate.
	files bool
	// canServe: the process has something to serve before it has a certificate.
	canServe bool
}

// joins reports whether a process has a join token, or had one before.
func (j joining) joins(env cmdline.Env) bool {
	return joinTokenOrEnv(env, j.token) != "" || (j.socket == "" && !j.files && hasJoined(env, j.dir))
}

// keeper returns the keeper of a process that joins or has a workload API; else nil. An expired certificate
// does not delay the start. Without any, it waits for one unless the process can serve.
func (j joining) keeper(ctx context.Context, env cmdline.Env, cfg join.KeeperConfig) (*join.Keeper, error) {
	if !j.joins(env) && j.socket == "" {
		return nil, nil
	}
	cfg, err := keeperConfig(env, j.token, j.socket, j.dir, cfg)
	if err != nil {
		return nil, err
	}
	k, err := join.OpenKeeper(cfg)
	switch {
	case err != nil:
	case k.CheckServers() != nil:
		err = k.CheckServers()
		if j.canServe || (cfg.Role == musterv1.JoinRole_JOIN_ROLE_RELAY && k.Identity() != nil) {
			cfg.Logger.Error("serving the stored configuration; no changes will arrive", "error", err)
			return k, nil
		}
	case k.Identity() != nil || j.canServe:
		k.Try(ctx)
	default:
		err = k.Await(ctx)
	}
	if err != nil {
		return nil, &cmdline.Failure{Err: err, Code: cmdline.ExitUnavailable}
	}
	return k, nil
}

// upstreamOf returns the addresses that a process with a keeper starts with. Data planes and relays need
// at least one, so a keeper that has none gives an address on which nothing can listen.
func upstreamOf(k *join.Keeper) []string {
	if k.CheckServers() != nil {
		return []string{"127.0.0.1:0"}
	}
	return k.Servers()
}

// serverSVID gives the ports of a server that have no files the certificate of a workload API. The keeper
// is nil without a socket.
func serverSVID(ctx context.Context, env cmdline.Env, socket string, cfg *server.Config) (*join.Keeper, error) {
	if socket == "" {
		return nil, nil
	}
	k, err := validKeeper(ctx, env, cfg.JoinToken, socket, cfg.DataDir, join.KeeperConfig{Role: musterv1.JoinRole_JOIN_ROLE_SERVER, ID: cfg.ServerID, Logger: cfg.Logger})
	if err != nil {
		return nil, err
	}
	identity, authorities := k.Files()
	cfg.AdminTLS = cmp.Or(cfg.AdminTLS, auth.TLSFiles{CertFile: identity, KeyFile: identity})
	cfg.XDSTLS = cmp.Or(cfg.XDSTLS, auth.TLSFiles{CertFile: identity, KeyFile: identity, ClientCAFile: authorities})
	cfg.RaftTLS = cmp.Or(cfg.RaftTLS, raftstore.TLSFiles{CertFile: identity, KeyFile: identity, CAFile: authorities})
	cfg.Keeper, cfg.TrustDomain = k, cmp.Or(cfg.TrustDomain, k.Identity().TrustDomain())
	return k, nil
}

// renewing runs a process and meanwhile renews its certificate, if k is not nil. A failure of k ends it.
func renewing(ctx context.Context, k *join.Keeper, run func(context.Context) error) error {
	if k == nil {
		return run(ctx)
	}
	ctx, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() {
		ended <- k.Run(ctx)
		stop()
	}()
	err := run(ctx)
	stop()
	return cmp.Or(<-ended, err)
}
