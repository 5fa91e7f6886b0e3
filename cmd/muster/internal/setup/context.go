package setup

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/profile"
	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// contextName is the CLI context for the server on this host.
const contextName = "local"

// saveContext points the user's commands at the server, and moves the first API key there if the server has
// written one. A context that it replaces is kept under another name if it has a key.
func saveContext(a *cmdline.App, s settings) error {
	all, err := a.Env.Profile().LoadContexts()
	if err != nil {
		return err
	}
	c := profile.Context{Name: contextName, Addr: "https://" + s.advertised("admin_addr")}
	_, c.CAFile = join.Files(filepath.Join(s.text("data_dir"), "tls"))
	if c.APIKey, err = readFirstKey(s.text("first_api_key_file")); err != nil {
		return err
	}
	switch old := all.Find(contextName); {
	case old == nil:
		all.Contexts = append(all.Contexts, c)
	case old.APIKey == "" && old.APIKeyFile == "":
		*old = c
	case c.APIKey != "" || old.Addr != c.Addr || old.CAFile != c.CAFile:
		old.Name += a.Env.Now().Format("-20060102-150405")
		a.Say("The previous context %q is now %q.", contextName, old.Name)
		all.Contexts = append(all.Contexts, c)
	}
	all.Current = contextName
	if err := a.Env.Profile().SaveContexts(all); err != nil || c.APIKey == "" {
		return err
	}
	a.Say("Commands of this user now use it, with the first API key (context %q).", contextName)
	return os.Remove(s.text("first_api_key_file"))
}

// readFirstKey returns "" if the file does not exist. The server's user can write to the directory, so a link
// must not lead out of it.
func readFirstKey(file string) (string, error) {
	f, err := os.OpenInRoot(filepath.Dir(file), filepath.Base(file))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer f.Close()
	key, err := io.ReadAll(io.LimitReader(f, 256))
	return strings.TrimSpace(string(key)), err
}

// serverToken creates a join token for two servers with the context that saveContext wrote.
func serverToken(ctx context.Context, a *cmdline.App, s settings) (string, error) {
	env := a.Env.Profile()
	env.Getenv = func(key string) string {
		if strings.HasPrefix(key, "MUSTER_") { // these may name another cluster
			return ""
		}
		return a.Env.Getenv(key)
	}
	t, err := env.Target(profile.Flags{ContextName: contextName}, false)
	if err != nil {
		return "", err
	}
	c, err := a.Dial(ctx, cmdline.Target{Target: t})
	if err != nil {
		return "", err
	}
	defer c.Close()
	req := &musterv1.CreateJoinTokenRequest{
		Role: musterv1.JoinRole_JOIN_ROLE_SERVER, Ttl: durationpb.New(time.Hour), Uses: proto.Uint32(2),
		Servers: []string{cmp.Or(s.text("xds_advertise"), s.advertised("xds_addr"))},
	}
	// A new cluster is ready a moment before it has stored its CA.
	for attempt := 0; ; attempt++ {
		resp, err := c.JoinTokens.CreateJoinToken(ctx, req)
		if err == nil || attempt == 20 || !sleep.For(ctx, pollInterval) {
			return resp.GetToken(), err
		}
	}
}
