package cli

import (
	"encoding/hex"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/cmd/muster/internal/setup"
	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// joinRoles are the values of --for.
var joinRoles = map[string]musterv1.JoinRole{
	"data-plane": musterv1.JoinRole_JOIN_ROLE_DATA_PLANE,
	"relay":      musterv1.JoinRole_JOIN_ROLE_RELAY,
	"server":     musterv1.JoinRole_JOIN_ROLE_SERVER,
}

// joinTokenInfo is a join token as commands show it.
type joinTokenInfo struct {
	ID        string `json:"id"`
	For       string `json:"for"`
	Group     string `json:"group,omitempty"`
	ExpiresAt string `json:"expires_at"`
	// Uses is how often the token still works; absent: until it expires.
	Uses      *uint32 `json:"uses,omitempty"`
	CreatedBy string  `json:"created_by"`
	Token     string  `json:"token,omitempty"`
}

func joinTokenOf(t *musterv1.JoinToken) joinTokenInfo {
	return joinTokenInfo{
		ID: hex.EncodeToString(t.GetSha256()[:4]), For: join.RoleName(t.GetRole()), Group: t.GetGroup(),
		ExpiresAt: t.GetExpiresAt().AsTime().Format(time.RFC3339), Uses: t.Uses, CreatedBy: t.GetCreatedBy(),
	}
}

func joinTokenCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "join-token",
		Short: "Manage join tokens, which data planes, relays and servers exchange for certificates",
		Long: `Manage join tokens. A data plane, relay or server exchanges a join token for a certificate
from the cluster's built-in CA, and renews it automatically. This requires servers that run
without certificate files; a cluster with certificate files uses an external CA.`,
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(joinTokenCreateCommand(a), joinTokenListCommand(a), joinTokenRevokeCommand(a))
	return cmd
}

func joinTokenCreateCommand(a *cmdline.App) *cobra.Command {
	var role string
	var ttl time.Duration
	var uses uint32
	var servers []string
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Create a join token and print it once",
		Long: `Create a join token and print it once. It contains the addresses of all servers, or those of
--servers. Anyone with a data plane or relay token can read the group's configuration,
including certificates and keys; a server token gives access to all groups.`,
		Example: `  muster join-token create --for data-plane -g edge
  muster agent --join-token "$(muster join-token create --for data-plane -g edge)" --data-dir /var/lib/muster-agent
  muster join-token create --for server --uses 2 --ttl 10m`,
		Args: cmdline.NoArgs,
	}
	fl := cmd.Flags()
	fl.StringVar(&role, "for", "", "data-plane, relay or server (required)")
	fl.DurationVar(&ttl, "ttl", time.Hour, "how long the token is valid")
	fl.Uint32Var(&uses, "uses", 0, "how many processes may join with it; 0 is unlimited")
	fl.StringSliceVar(&servers, "servers", nil, "xDS addresses of servers, relays or load balancers, separated by commas; the default port is "+cmdline.XDSPort+" (default: those of --addr and of all servers)")
	_ = cmd.RegisterFlagCompletionFunc("for", cobra.FixedCompletions([]string{"data-plane", "relay", "server"}, cobra.ShellCompDirectiveNoFileComp))
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		req := &musterv1.CreateJoinTokenRequest{Role: joinRoles[role], Ttl: durationpb.New(ttl)}
		if req.Role == musterv1.JoinRole_JOIN_ROLE_UNSPECIFIED {
			return cmdline.Usagef("--for %q is not one of data-plane, relay, server", role)
		}
		if uses > 0 {
			req.Uses = proto.Uint32(uses)
		}
		// A relay may follow all groups, so its group must be named.
		if req.Role == musterv1.JoinRole_JOIN_ROLE_DATA_PLANE || cmd.Flags().Changed("group") {
			req.Group = c.Group
		}
		t, err := a.Target()
		if err != nil {
			return err
		}
		if req.Servers = cmdline.WithPort(servers, cmdline.XDSPort); len(servers) == 0 {
			if req.Servers, err = clusterXDSAddresses(cmd.Context(), a, t); err != nil {
				return err
			}
		}
		resp, err := c.JoinTokens.CreateJoinToken(cmd.Context(), req)
		if err != nil {
			return err
		}
		info := joinTokenOf(resp.GetKept())
		info.Token = resp.GetToken()
		return a.Print(info, func(t *cmdline.Table) {
			t.Text("%s", info.Token)
			a.Say("Join token %s for %s is valid until %s, at %s.", info.ID, forWhom(info), info.ExpiresAt, strings.Join(req.GetServers(), ", "))
			sayHowToJoin(a, info, req.GetServers())
		})
	})
	return cmd
}

// sayHowToJoin prints the command that uses a token. It repeats the token only on a terminal, so that a script's
// log does not get it.
func sayHowToJoin(a *cmdline.App, i joinTokenInfo, servers []string) {
	if !slices.ContainsFunc(servers, func(addr string) bool { host, _, _ := net.SplitHostPort(addr); return !failover.Loopback(host) }) {
		a.Say("Only this machine can use it. For others, the servers' xds_addr must be an address that they can reach.")
		return
	}
	token := "TOKEN"
	if a.Env.StdoutTTY && a.Env.StderrTTY {
		token = i.Token
	}
	daemon, flags, other := i.For, "", ""
	if joinRoles[i.For] == musterv1.JoinRole_JOIN_ROLE_DATA_PLANE {
		daemon, flags, other = "gateway", " "+setup.DataPlanePorts, ` (to run Envoy, replace "gateway" with "agent")`
	}
	a.Say("Next, on the new host%s:\n  muster setup %s --join-token %s%s", other, daemon, token, flags)
}

// forWhom returns `a data-plane of group edge`.
func forWhom(i joinTokenInfo) string {
	if i.Group == "" {
		return "a " + i.For
	}
	return "a " + i.For + " of group " + i.Group
}

func joinTokenListCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the valid join tokens",
		Example: "  muster join-token list\n  muster join-token list -g edge",
		Args:    cmdline.NoArgs,
	}
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		req := &musterv1.ListJoinTokensRequest{}
		if cmd.Flags().Changed("group") {
			req.Group = c.Group
		}
		resp, err := c.JoinTokens.ListJoinTokens(cmd.Context(), req)
		if err != nil {
			return err
		}
		infos := make([]joinTokenInfo, len(resp.GetTokens()))
		for i, t := range resp.GetTokens() {
			infos[i] = joinTokenOf(t)
		}
		return a.Print(infos, func(t *cmdline.Table) {
			t.Header("ID", "FOR", "GROUP", "EXPIRES", "USES LEFT", "CREATED BY")
			for _, i := range infos {
				uses := "any"
				if i.Uses != nil {
					uses = strconv.FormatUint(uint64(*i.Uses), 10)
				}
				t.Row(i.ID, i.For, cmdline.OrDash(i.Group), i.ExpiresAt, uses, i.CreatedBy)
			}
		})
	})
	return cmd
}

func joinTokenRevokeCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "revoke ID",
		Short:   "Revoke a join token; certificates already issued remain valid",
		Example: "  muster join-token revoke 6f0c21aa",
		Args:    cmdline.ExactArgs("ID"),
	}
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		id, err := hex.DecodeString(args[0])
		if err != nil || len(id) < 4 {
			return &cmdline.UsageError{Err: cmdline.Usagef("%q is not the id of a join token", args[0]), Try: "muster join-token list"}
		}
		if _, err := c.JoinTokens.RevokeJoinToken(cmd.Context(), &musterv1.RevokeJoinTokenRequest{Sha256: id}); err != nil {
			return err
		}
		a.Say("Join token %s is revoked.", args[0])
		return nil
	})
	return cmd
}
