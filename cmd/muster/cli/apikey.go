package cli

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/cmd/muster/internal/daemon"
	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
)

// systemConfig is where the packages put a server's configuration.
const systemConfig = "/etc/muster/server.yaml"

// apiKeyInfo is an API key as commands show it. The key itself is known only at its creation.
type apiKeyInfo struct {
	Name      string            `json:"name"`
	Role      string            `json:"role"`
	AllGroups bool              `json:"all_groups"`
	Groups    []string          `json:"groups,omitempty"`
	Labels    map[string]string `json:"labels,omitempty"`
	Allow     []string          `json:"allow,omitempty"`
	ExpiresAt *time.Time        `json:"expires_at,omitempty"`
	UsedAt    *time.Time        `json:"used_at,omitempty"`
	Owners    []string          `json:"owners,omitempty"`
	InFile    bool              `json:"in_file,omitempty"` // only there, not in the cluster
	Key       string            `json:"key,omitempty"`
	createdAt time.Time
}

// lastUsed is for people. Servers keep only the hour of a use, which may begin before the key was created.
func (i apiKeyInfo) lastUsed(now time.Time) string {
	if i.UsedAt == nil {
		return "-"
	}
	ago := min(now.Sub(*i.UsedAt), now.Sub(i.createdAt))
	if ago < time.Hour {
		return "<1h ago"
	}
	return cmdline.ShortDuration(ago.Truncate(time.Hour)) + " ago"
}

func infoOfKey(k *musterv1.ApiKey) apiKeyInfo {
	g := k.GetGrant()
	info := apiKeyInfo{
		Name: k.GetName(), Role: auth.Role(g.GetRole()).String(), AllGroups: g.GetAllGroups(), Groups: g.GetGroups(), Labels: g.GetLabels(), Owners: g.GetOwners(),
		createdAt: k.GetCreatedAt().AsTime(),
		Allow:     each(g.GetRules(), func(r *musterv1.Rule) string { return r.GetVerb() + ":" + r.GetKind() }),
	}
	for _, t := range []struct {
		from *timestamppb.Timestamp
		to   **time.Time
	}{{k.GetExpiresAt(), &info.ExpiresAt}, {k.GetUsedAt(), &info.UsedAt}} {
		if t.from != nil {
			at := t.from.AsTime()
			*t.to = &at
		}
	}
	return info
}

// groups is for people: `all`, `shop,pay` or `team=a`.
func (i apiKeyInfo) groups() string {
	if i.AllGroups {
		return "all"
	}
	return strings.Join(i.Groups, ",") + joinLabels(i.Labels)
}

func (i apiKeyInfo) roles() string {
	owners := each(i.Owners, func(name string) string { return "owner:" + name })
	return strings.Join(slices.Concat([]string{i.Role}, i.Allow, owners), ",")
}

// keyFileFlags locate a server's file of API keys, with the server's own settings.
type keyFileFlags struct {
	config, dataDir, file string
}

func apiKeyCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "api-key",
		Short: "Create, list, rotate and revoke API keys",
		Long: "Create, list, rotate and revoke the API keys of a cluster. Keys are replicated to all\n" +
			"servers as hashes. Requires a key with role admin for all groups.\n\n" +
			"On a server's machine no key is needed: the server also accepts the keys in its key file,\n" +
			"which you select with --data-dir, --config, --api-keys-file or the environment. If no server\n" +
			"is configured, the default is that of " + systemConfig + ". Run the command as root or as the server's user.\n" +
			"The server applies a change within seconds. Each server has its own key file.",
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(apiKeyCreateCommand(a), apiKeyListCommand(a), apiKeyRotateCommand(a), apiKeyRevokeCommand(a), apiKeyImportCommand(a))
	return cmd
}

func (f *keyFileFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.config, "config", "", "the server's configuration file (env MUSTER_CONFIG)")
	cmd.Flags().StringVar(&f.dataDir, "data-dir", "", "the server's data directory (env MUSTER_DATA_DIR)")
	cmd.Flags().StringVar(&f.file, "api-keys-file", "", "the server's API key file (env MUSTER_API_KEYS_FILE)")
	_ = cmd.MarkFlagFilename("config", "yaml", "yml")
	_ = cmd.MarkFlagDirname("data-dir")
}

// inFile reports whether a command is about a key file, not about the cluster: flags say so, else
// the environment, else there is only the file.
func (f keyFileFlags) inFile(a *cmdline.App) bool {
	if f != (keyFileFlags{}) {
		return true
	}
	if a.Addr != "" || a.APIKeyFile != "" || a.ContextName != "" {
		return false
	}
	if a.Env.Getenv("MUSTER_CONFIG") != "" || a.Env.Getenv("MUSTER_DATA_DIR") != "" || a.Env.Getenv("MUSTER_API_KEYS_FILE") != "" {
		return true
	}
	if saved, err := a.Env.Profile().Selected(a.ContextName); err != nil || saved.Addr != "" || a.Env.Getenv("MUSTER_ADDR") != "" || a.Env.Getenv("MUSTER_API_KEY") != "" {
		return false
	}
	_, err := os.Stat(systemConfig)
	return err == nil
}

// path finds the file as the server does.
func (f keyFileFlags) path(env cmdline.Env, cmd *cobra.Command) (string, error) {
	if f == (keyFileFlags{}) && env.Getenv("MUSTER_CONFIG") == "" &&
		env.Getenv("MUSTER_DATA_DIR") == "" && env.Getenv("MUSTER_API_KEYS_FILE") == "" {
		if _, err := os.Stat(systemConfig); err != nil {
			return "", &cmdline.UsageError{Err: errors.New("no server key file is specified"), Try: cmd.CommandPath() + " --data-dir DIR, the directory that the server was started with"}
		}
		f.config = systemConfig
	}
	// A directory that was named wins over another setting's file.
	return daemon.KeyFile(env, cmd, f.config, f.file == "" && f.dataDir != "")
}

// grantFlags say what a key may do.
type grantFlags struct {
	role                          string
	groups, labels, rules, owners []string
	allGroups                     bool
}

func (f *grantFlags) add(a *cmdline.App, cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.role, "role", "", strings.Join(auth.RoleNames(), ", ")+" (required)")
	cmd.Flags().StringSliceVarP(&f.groups, "group", "g", nil, "group to which the role applies; may be repeated")
	cmd.Flags().StringSliceVar(&f.labels, "selector", nil, "apply the role to groups with these labels, such as team=a")
	cmd.Flags().BoolVar(&f.allGroups, "all-groups", false, "apply the role to all current and future groups, and to the cluster")
	cmd.Flags().StringSliceVar(&f.rules, "allow", nil, "additional permissions in those groups, as VERB:KIND, such as write:route")
	cmd.Flags().StringSliceVar(&f.owners, "owner", nil, "owner whose objects the role also covers; may be repeated")
	_ = cmd.RegisterFlagCompletionFunc("role", cobra.FixedCompletions(auth.RoleNames(), cobra.ShellCompDirectiveNoFileComp))
	_ = cmd.RegisterFlagCompletionFunc("group", func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return a.CompleteGroups(cmd, nil, typed)
	})
}

func (f *grantFlags) grant() (*musterv1.Grant, error) {
	role, err := auth.ParseRole(f.role)
	if err != nil {
		return nil, cmdline.Usagef("--role %q is not one of %s", f.role, strings.Join(auth.RoleNames(), ", "))
	}
	g := &musterv1.Grant{Role: musterv1.Role(role), Groups: f.groups, AllGroups: f.allGroups, Owners: f.owners}
	if g.Labels, err = parseLabels(f.labels); err != nil {
		return nil, err
	}
	chosen := 0
	for _, given := range []bool{len(g.GetGroups()) > 0, len(g.GetLabels()) > 0, g.GetAllGroups()} {
		if given {
			chosen++
		}
	}
	if chosen != 1 {
		return nil, cmdline.Usagef("one of --group, --selector and --all-groups is required: the context's group is not used for keys")
	}
	for _, name := range f.owners {
		if err := owner.CheckName(name); err != nil {
			return nil, cmdline.Usagef("--owner %q: %s", name, err)
		}
	}
	for _, text := range f.rules {
		rule, err := auth.ParseRule(text)
		if err != nil {
			return nil, cmdline.Usagef("--allow: %s", err)
		}
		g.Rules = append(g.Rules, rule)
	}
	return g, nil
}

func apiKeyCreateCommand(a *cmdline.App) *cobra.Command {
	var where keyFileFlags
	var may grantFlags
	var expires string
	cmd := &cobra.Command{
		Use:   "create NAME --role ROLE --group GROUP",
		Short: "Create an API key and print it once",
		Long: `Create an API key and print it. It is shown once and stored only as a hash.

A viewer can read everything except secrets, a secrets-reader can also read secrets, and an
editor can also change groups. An admin of all groups can also operate the cluster and
manage API keys. Groups outside a key's scope are invisible to its holder.`,
		Example: `  muster api-key create shop-team --role editor --group shop --expires 90d
  muster api-key create shop-ci --role viewer --group shop --allow 'write:*,delete:*'
  muster api-key create ann --role admin --all-groups --data-dir /var/lib/muster`,
		Args: cmdline.ExactArgs("NAME"),
	}
	where.add(cmd)
	may.add(a, cmd)
	cmd.Flags().StringVar(&expires, "expires", "", "how long the key is valid, such as 12h or 90d (default: until it is revoked)")
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		key := &musterv1.ApiKey{Name: args[0]}
		if err := auth.CheckKeyName(key.GetName()); err != nil {
			return cmdline.Usagef("%s", err)
		}
		var err error
		if key.Grant, err = may.grant(); err != nil {
			return err
		}
		if expires != "" {
			life, err := parseDays("--expires", expires)
			if err != nil {
				return err
			}
			key.ExpiresAt = timestamppb.New(a.Env.Now().Add(life))
		}
		secret := auth.GenerateKey()
		kept := "the cluster"
		if where.inFile(a) {
			kept, err = where.create(a.Env, cmd, key, secret)
		} else {
			err = createInCluster(cmd.Context(), a, key, secret)
		}
		if err != nil {
			return err
		}
		info := infoOfKey(key)
		info.Key = secret
		return a.Print(info, func(t *cmdline.Table) {
			t.Text("%s", secret)
			of := "groups " + info.groups()
			if info.AllGroups {
				of = "all groups"
			}
			if len(info.Allow) > 0 {
				of += " and allowed " + strings.Join(info.Allow, ",")
			}
			if len(info.Owners) > 0 {
				of += " as owner " + strings.Join(info.Owners, ",")
			}
			a.Say("Key %q, %s of %s, is stored as a hash in %s.", key.GetName(), info.Role, of, kept)
		})
	}
	return cmd
}

func createInCluster(ctx context.Context, a *cmdline.App, key *musterv1.ApiKey, secret string) error {
	c, err := connect(a)
	if err != nil {
		return err
	}
	defer c.Close()
	hash := sha256.Sum256([]byte(secret))
	key.Sha256 = hash[:]
	_, err = c.Access.CreateApiKey(ctx, &musterv1.CreateApiKeyRequest{Key: key})
	if status.Code(err) == codes.AlreadyExists {
		return &cmdline.Failure{Err: err, Code: cmdline.ExitConflict, Try: "another name; or muster api-key rotate " + cmdline.ShellQuote(key.GetName())}
	}
	return noGroup(err)
}

func (where keyFileFlags) create(env cmdline.Env, cmd *cobra.Command, key *musterv1.ApiKey, secret string) (string, error) {
	file, err := where.path(env, cmd)
	if err != nil {
		return "", err
	}
	added := auth.NewKey(key.GetName(), auth.Role(key.GetGrant().GetRole()), secret)
	if !key.GetGrant().GetAllGroups() || len(key.GetGrant().GetRules())+len(key.GetGrant().GetOwners()) > 0 {
		added.Grant = key.GetGrant()
	}
	if key.ExpiresAt != nil {
		added.Expires = key.GetExpiresAt().AsTime()
	}
	return file, auth.EditKeys(file, func(keys []auth.Key) ([]auth.Key, error) {
		if slices.ContainsFunc(keys, func(k auth.Key) bool { return k.Name == added.Name }) {
			return nil, &cmdline.Failure{Err: fmt.Errorf("a key %q already exists", added.Name), Code: cmdline.ExitConflict,
				Try: "another name; or muster api-key revoke " + cmdline.ShellQuote(added.Name)}
		}
		return append(keys, added), nil
	})
}

// parseDays reads a duration, which may be in days.
func parseDays(flag, s string) (time.Duration, error) {
	if days, ok := strings.CutSuffix(s, "d"); ok {
		if n, err := strconv.ParseUint(days, 10, 16); err == nil && n > 0 {
			return time.Duration(n) * 24 * time.Hour, nil
		}
	} else if d, err := time.ParseDuration(s); err == nil && d > 0 {
		return d, nil
	}
	return 0, cmdline.Usagef("%s %q is not a duration such as 12h or 90d", flag, s)
}

func apiKeyListCommand(a *cmdline.App) *cobra.Command {
	var where keyFileFlags
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the API keys with their permissions and last use",
		Long: `List the API keys of the cluster, and those that exist only in the key file of the
responding server. The last use is accurate to the hour, and is not tracked for keys in
files.`,
		Example: "  muster api-key list\n  muster api-key list --data-dir /var/lib/muster",
		Args:    cmdline.NoArgs,
	}
	where.add(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		infos, err := listKeys(a, cmd, where)
		if err != nil {
			return err
		}
		return a.Print(infos, func(t *cmdline.Table) {
			t.Header("NAME", "ROLE", "GROUPS", "EXPIRES", "LAST USED", "KEPT IN")
			for _, i := range infos {
				expires, kept := "never", "cluster"
				if i.ExpiresAt != nil {
					expires = "in " + cmdline.ShortDuration(i.ExpiresAt.Sub(a.Env.Now()))
					if !i.ExpiresAt.After(a.Env.Now()) {
						expires = "expired"
					}
				}
				if i.InFile {
					kept = "file"
				}
				t.Row(i.Name, i.roles(), i.groups(), expires, i.lastUsed(a.Env.Now()), kept)
			}
		})
	}
	return cmd
}

func listKeys(a *cmdline.App, cmd *cobra.Command, where keyFileFlags) ([]apiKeyInfo, error) {
	infos := []apiKeyInfo{}
	fromFile := func(k *musterv1.ApiKey) {
		info := infoOfKey(k)
		info.InFile = true
		infos = append(infos, info)
	}
	if where.inFile(a) {
		file, err := where.path(a.Env, cmd)
		if err != nil {
			return nil, err
		}
		keys, err := auth.ReadKeys(file)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		for _, k := range keys {
			fromFile(k.Proto())
		}
		return infos, nil
	}
	c, err := connect(a)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	resp, err := c.Access.ListApiKeys(cmd.Context(), &musterv1.ListApiKeysRequest{})
	if err != nil {
		return nil, err
	}
	for _, k := range resp.GetKeys() {
		infos = append(infos, infoOfKey(k))
	}
	for _, k := range resp.GetFileKeys() {
		fromFile(k)
	}
	return infos, nil
}

func apiKeyRotateCommand(a *cmdline.App) *cobra.Command {
	var overlap string
	cmd := &cobra.Command{
		Use:   "rotate NAME",
		Short: "Create a replacement for an API key and print it once",
		Long: `Create a key with the same name and permissions as the old one, and print it. The old key
remains valid for an overlap period, so that its users can switch. The new key has the same
lifetime as the old one. If you rotate the key that your context holds, the context gets the
new one. If several valid keys have the name, all of them are replaced.`,
		Example: "  muster api-key rotate shop-ci --overlap 2d",
		Args:    cmdline.ExactArgs("NAME"),
	}
	cmd.Flags().StringVar(&overlap, "overlap", "1d", "how long the old key remains valid; 0 ends it at once")
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		both, err := parseOverlap(overlap)
		if err != nil {
			return err
		}
		own := contextHolds(cmd.Context(), a, c, args[0]) // before the old key stops working
		old := validKeys(cmd.Context(), c, args[0])
		secret := auth.GenerateKey()
		hash := sha256.Sum256([]byte(secret))
		resp, err := c.Access.RotateApiKey(cmd.Context(), &musterv1.RotateApiKeyRequest{
			Name: args[0], Sha256: hash[:], Overlap: durationpb.New(both),
		})
		if err != nil {
			return noKey(err)
		}
		info := infoOfKey(resp.GetKey())
		info.Key = secret
		if own != "" {
			defer storeRotatedKey(a, own, secret)
		}
		return a.Print(info, func(t *cmdline.Table) {
			t.Text("%s", secret)
			switch {
			case old > 1 && both == 0:
				a.Say("The %d old keys named %q are no longer valid.", old, args[0])
			case old > 1:
				a.Say("The %d old keys named %q remain valid for at most %s.", old, args[0], cmdline.ShortDuration(both))
			case both == 0:
				a.Say("The old key %q is no longer valid.", args[0])
			default:
				a.Say("The old key %q remains valid for another %s.", args[0], cmdline.ShortDuration(both))
			}
		})
	})
	return cmd
}

// validKeys counts the cluster's valid keys with a name. It is only for a message, so it returns 0 on an error.
func validKeys(ctx context.Context, c *client, name string) (n int) {
	resp, _ := c.Access.ListApiKeys(ctx, &musterv1.ListApiKeysRequest{})
	for _, k := range resp.GetKeys() {
		if k.GetName() == name && !k.GetRevoked() && (k.ExpiresAt == nil || k.GetExpiresAt().AsTime().After(c.App.Env.Now())) {
			n++
		}
	}
	return n
}

// parseOverlap is parseDays that also accepts zero.
func parseOverlap(s string) (time.Duration, error) {
	if d, err := time.ParseDuration(s); s == "0d" || err == nil && d == 0 {
		return 0, nil
	}
	return parseDays("--overlap", s)
}

// noKey adds a suggestion to "not found".
func noKey(err error) error {
	if status.Code(err) == codes.NotFound {
		return &cmdline.Failure{Err: err, Code: cmdline.ExitNotFound, Try: "muster api-key list; muster api-key import adds keys from files to the cluster"}
	}
	return err
}

func apiKeyRevokeCommand(a *cmdline.App) *cobra.Command {
	var where keyFileFlags
	cmd := &cobra.Command{
		Use:   "revoke NAME",
		Short: "Revoke an API key, so that servers refuse it",
		Long: `Revoke an API key and its predecessors. All servers of the cluster refuse it from then on,
including copies in their key files.`,
		Example: "  muster api-key revoke shop-ci",
		Args:    cmdline.ExactArgs("NAME"),
	}
	where.add(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if where.inFile(a) {
			return where.revoke(a, cmd, args[0])
		}
		return connected(a, func(cmd *cobra.Command, args []string, c *client) error {
			if _, err := c.Access.RevokeApiKey(cmd.Context(), &musterv1.RevokeApiKeyRequest{Name: args[0]}); err != nil {
				return noKey(err)
			}
			a.Say("Key %q is revoked.", args[0])
			return nil
		})(cmd, args)
	}
	return cmd
}

func (where keyFileFlags) revoke(a *cmdline.App, cmd *cobra.Command, name string) error {
	file, err := where.path(a.Env, cmd)
	if err != nil {
		return err
	}
	err = auth.EditKeys(file, func(keys []auth.Key) ([]auth.Key, error) {
		left := slices.DeleteFunc(slices.Clone(keys), func(k auth.Key) bool { return k.Name == name })
		switch {
		case len(left) == len(keys):
			return nil, &cmdline.Failure{Err: fmt.Errorf("%s has no key %q", file, name), Code: cmdline.ExitNotFound, Try: "muster api-key list"}
		case len(left) == 0:
			return nil, &cmdline.Failure{Err: fmt.Errorf("%q is the only key, and a server must have one", name), Code: cmdline.ExitConflict,
				Try: "muster api-key create NAME --role admin --all-groups, then revoke this one"}
		}
		return left, nil
	})
	if err != nil {
		return err
	}
	a.Say("Key %q is removed from %s; running servers that use this file refuse the key within seconds.", name, file)
	return nil
}

func apiKeyImportCommand(a *cmdline.App) *cobra.Command {
	var where keyFileFlags
	cmd := &cobra.Command{
		Use:   "import",
		Short: "Import the API keys of a server's key file into the cluster",
		Long: `Import the API keys of a server's key file into the cluster. All servers then accept them
and track their last use, and they can be rotated and revoked. The file is not modified.`,
		Example: "  muster api-key import --data-dir /var/lib/muster",
		Args:    cmdline.NoArgs,
	}
	where.add(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		file, err := where.path(a.Env, cmd)
		if err != nil {
			return err
		}
		keys, err := auth.ReadKeys(file)
		if err != nil {
			return err
		}
		for _, k := range keys {
			if !k.Expires.IsZero() && k.Expires.Before(a.Env.Now()) {
				a.Say("Key %q is skipped: it has expired or was revoked.", k.Name)
				continue
			}
			key := k.Proto()
			key.Sha256 = k.Hash[:]
			_, err := c.Access.CreateApiKey(cmd.Context(), &musterv1.CreateApiKeyRequest{Key: key})
			switch {
			case err == nil:
				a.Say("Key %q is imported.", k.Name)
			case status.Code(err) == codes.AlreadyExists:
				a.Say("Key %q is skipped: the cluster already has it, has revoked it, or has another key with this name.", k.Name)
			default:
				return err
			}
		}
		return nil
	})
	return cmd
}
