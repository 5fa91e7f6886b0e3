package cli

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/quorum"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func clusterCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Show and change the servers of the cluster",
		Long: `Show and change the servers of the cluster. Any server accepts these commands and
forwards them to the leader where necessary. All except peers and status need a key with
the role admin.`,
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(clusterPeersCommand(a), clusterStatusCommand(a), clusterJoinCommand(a), clusterRemoveCommand(a), clusterTransferCommand(a), clusterRotateKeyCommand(a))
	return cmd
}

func clusterPeersCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "peers",
		Aliases: []string{"list"},
		Short:   "List the servers of the cluster",
		Long: `List the servers of the cluster, as seen by the responding server. It queries each for its
state; a server that does not respond within two seconds is unreachable. If --addr lists
several servers, the first one that has a leader responds, because the others may have an
outdated list.

Every server also calls every other. LINKS is ok, CUT with the running servers to which that
server cannot connect, or unknown for a server that is too old to say. In JSON, may_stop is
true if writes are certain to continue without the server.`,
		Example: "  muster cluster peers\n  muster cluster peers -o json",
		Args:    cmdline.NoArgs,
	}
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		c.preferLed(cmd.Context())
		resp, err := c.Cluster.ListPeers(cmd.Context(), &musterv1.ListPeersRequest{})
		if err != nil {
			return err
		}
		switch {
		case resp.GetJoining() != "":
			a.Say("This server is not in a cluster yet. It keeps trying to join these servers:\n  %s",
				strings.ReplaceAll(resp.GetJoining(), "; ", "\n  "))
		case len(resp.GetPeers()) == 0:
			a.Say("This server is not in a cluster yet. Try: muster cluster join ADDRESS")
		}
		defer explainLinks(a, resp.GetPeers())
		defer explainPeers(a, resp.GetPeers())
		return a.Print(cmdline.Messages(resp.GetPeers()), func(t *cmdline.Table) {
			t.Header("ID", "ADDRESS", "ROLE", "VOTE", "STATE", "APPLIED", "CONTACT", "VERSION", "ADMIN", "LINKS")
			for _, p := range resp.GetPeers() {
				t.Row(p.GetId(), p.GetAddress(), peerRole(p), peerVote(p), peerState(t, p),
					peerApplied(p), contact(p.GetLastContact()), cmdline.OrDash(p.GetVersion()), cmdline.OrDash(peerAdmin(p)), peerLinks(t, resp.GetPeers(), p))
			}
		})
	})
	return cmd
}

// explainPeers says why servers are not ready, or do not lead.
func explainPeers(a *cmdline.App, peers []*musterv1.Peer) {
	for _, p := range peers {
		switch {
		case p.GetReachable() && !p.GetReady() && p.GetNotReadyReason() != "":
			a.Say("%s: %s", p.GetId(), p.GetNotReadyReason())
		case p.GetDiskFull() && p.GetLeader():
			a.Say("%s: its disk is low, so writes are refused until it has room or another server can take over as leader", p.GetId())
		case p.GetDiskFull():
			a.Say("%s: its disk is low, so it leaves leadership to servers that have room", p.GetId())
		}
	}
}

// peerAdmin returns a server's admin address, with the host of its Raft address if it listens on all.
func peerAdmin(p *musterv1.Peer) string {
	host, port, err := net.SplitHostPort(p.GetAdminAddress())
	raftHost, _, _ := net.SplitHostPort(p.GetAddress())
	if err != nil || raftHost == "" || host != "" && !net.ParseIP(host).IsUnspecified() {
		return p.GetAdminAddress()
	}
	return net.JoinHostPort(raftHost, port)
}

func peerRole(p *musterv1.Peer) string {
	if p.GetLeader() {
		return "leader"
	}
	return cmdline.OrDash(p.GetRole())
}

func peerVote(p *musterv1.Peer) string {
	if p.GetVoter() {
		return "yes"
	}
	return "no"
}

func peerState(t *cmdline.Table, p *musterv1.Peer) string {
	switch {
	case !p.GetReachable():
		return t.Paint(cmdline.Red, "UNREACHABLE")
	case p.GetDiverged():
		return t.Paint(cmdline.Red, "DIVERGED")
	case p.GetBehind():
		return t.Paint(cmdline.Red, "BEHIND")
	case !p.GetReady():
		return t.Paint(cmdline.Yellow, "NOT READY")
	case p.GetDiskFull():
		return t.Paint(cmdline.Yellow, "LOW DISK")
	}
	return t.Paint(cmdline.Green, "READY")
}

func peerApplied(p *musterv1.Peer) string {
	if !p.GetReachable() {
		return "-"
	}
	return strconv.FormatUint(p.GetAppliedIndex(), 10)
}

// contact returns how long ago a server had contact with its leader.
func contact(d *durationpb.Duration) string {
	if d == nil {
		return "-"
	}
	return cmdline.ShortDuration(d.AsDuration())
}

func clusterStatusCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the state of a server and its cluster",
		Long: `Show the state of a server and its cluster. If --addr lists several servers, the first one
that has a leader responds; pass a single address to see the state of that server.`,
		Example: `  muster cluster status
  muster cluster status --addr https://b.example.com:7443
  muster cluster status -o json`,
		Args: cmdline.NoArgs,
	}
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		c.preferLed(cmd.Context())
		st, err := c.Cluster.GetClusterStatus(cmd.Context(), &musterv1.GetClusterStatusRequest{})
		if err != nil {
			return err
		}
		peers, err := c.Cluster.ListPeers(cmd.Context(), &musterv1.ListPeersRequest{})
		if err != nil {
			return err
		}
		st.Quorum = quorum.Assess(peers.GetPeers())
		return a.Print(st, func(t *cmdline.Table) {
			t.Row("server", fmt.Sprintf("%s (%s, %s)", st.GetServerId(), st.GetRole(), st.GetVersion()))
			leader := "none"
			if st.GetLeaderId() != "" {
				leader = fmt.Sprintf("%s at %s, last contact %s ago", st.GetLeaderId(), st.GetLeaderAddress(), contact(st.GetLastContact()))
				if st.GetLeaderId() == st.GetServerId() {
					leader = "this server"
				}
			}
			t.Row("leader", leader)
			ready := "yes"
			switch {
			case !st.GetReady():
				ready = "no: " + st.GetNotReadyReason()
			case st.GetLeaderId() == "":
				ready = "yes, with the configuration from before it lost the leader"
			}
			t.Row("ready", ready)
			t.Row("cluster", describeQuorum(peers.GetPeers()))
			t.Row("epoch", strconv.FormatUint(st.GetEpoch(), 10))
			t.Row("log", fmt.Sprintf("term %d, committed %d, applied %d, snapshot at %d", st.GetTerm(), st.GetCommitIndex(), st.GetAppliedIndex(), st.GetSnapshotIndex()))
			disk := fmt.Sprintf("log %s, %s free", byteSize(st.GetLogBytes()), byteSize(st.GetFreeBytes()))
			switch {
			case st.GetDiskFull() && st.GetLeaderId() != st.GetServerId():
				disk += "; FULL: it leaves leadership to servers that have room"
			case st.GetDiskFull():
				disk += "; FULL: writes are refused"
			}
			t.Row("disk", disk)
			if key := st.GetAtRestKey(); key != nil {
				t.Row("at-rest key", describeKey(key))
			}
			t.Row("serves", fmt.Sprintf("%s, %s connected here", cmdline.Plural(int(st.GetGroups()), "group"), cmdline.Plural(int(st.GetDataPlanes()), "data plane")))
		})
	})
	return cmd
}

// byteSize formats a number of bytes, such as 1.5 MiB.
func byteSize(n uint64) string {
	units := []string{"B", "KiB", "MiB", "GiB", "TiB"}
	f, i := float64(n), 0
	for f >= 1024 && i < len(units)-1 {
		f, i = f/1024, i+1
	}
	if i == 0 {
		return fmt.Sprintf("%d B", n)
	}
	return fmt.Sprintf("%.1f %s", f, units[i])
}

func clusterJoinCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "join ADDRESS...",
		Short: "Add the server at --addr, whose data directory is new, to a cluster",
		Long: `Add the server at --addr, whose data directory is new, to a cluster. ADDRESS is the raft
address (host:port) of a server of that cluster; if several are given, the first that
responds is used. The new server becomes a voter once it has kept up for a while. "muster
server --servers ADDRESS" does the same when the server starts.`,
		Example: "  muster cluster join a.example.com:7100 --addr https://d.example.com:7443",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return &cmdline.UsageError{Err: errors.New("ADDRESS is missing"), Try: cmd.CommandPath() + " --help"}
			}
			return nil
		},
	}
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		if len(c.Target.Addresses) > 1 {
			return &cmdline.UsageError{Err: fmt.Errorf("%s: only one server can join at a time", c.Target), Try: "--addr with one address"}
		}
		if _, err := c.Cluster.JoinCluster(cmd.Context(), &musterv1.JoinClusterRequest{Addresses: args}); err != nil {
			return err
		}
		fmt.Fprintln(a.Env.Stdout, "joined; it becomes a voter once it has kept up for a while")
		a.Say("See: muster cluster peers")
		return nil
	})
	return cmd
}

func clusterRemoveCommand(a *cmdline.App) *cobra.Command {
	var force, yes bool
	cmd := &cobra.Command{
		Use:   "remove ID",
		Short: "Remove a server from the cluster",
		Long: `Remove a server from the cluster. This is refused if the remaining voters would have no
reachable majority (quorum); --force removes it anyway. A leader transfers leadership first.
The server's process keeps running without serving, and can be stopped. To use the server
again, move its data directory away and let it join.`,
		Example:           "  muster cluster remove c\n  muster cluster remove c --yes",
		Args:              cmdline.ExactArgs("ID"),
		ValidArgsFunction: completePeers(a),
	}
	cmd.Flags().BoolVar(&force, "force", false, "remove it even if the remaining voters would have no quorum")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		id := args[0]
		try := "muster cluster remove " + cmdline.ShellQuote(id)
		if force {
			try += " --force"
		}
		c.preferLed(cmd.Context())
		resp, err := c.Cluster.ListPeers(cmd.Context(), &musterv1.ListPeersRequest{})
		if err != nil {
			return err
		}
		left, found := 0, false
		for _, p := range resp.GetPeers() {
			if p.GetId() == id {
				found = true
			} else if p.GetVoter() {
				left++
			}
		}
		if !found {
			return noPeer(id)
		}
		if err := a.Confirm(yes, fmt.Sprintf("remove server %s; %s remain", id, cmdline.Plural(left, "voter")), id, try); err != nil {
			return err
		}
		_, err = c.Cluster.RemovePeer(cmd.Context(), &musterv1.RemovePeerRequest{Id: id, Force: force})
		switch status.Code(err) {
		case codes.OK, codes.NotFound: // an earlier attempt has removed it
		case codes.FailedPrecondition:
			if !force {
				try += " --force"
			}
			return &cmdline.Failure{Err: err, Code: cmdline.ExitConflict, Try: try}
		default:
			return err
		}
		fmt.Fprintf(a.Env.Stdout, "server/%s removed\n", id)
		return nil
	})
	return cmd
}

func noPeer(id string) error {
	return &cmdline.Failure{Err: fmt.Errorf("server %q is not a member of the cluster", id), Code: cmdline.ExitNotFound, Try: "muster cluster peers"}
}

func clusterTransferCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "transfer-leader [ID]",
		Short: "Transfer leadership to another server",
		Long: `Transfer leadership to the server ID, or without ID to the most up-to-date one. Writes
wait for the few milliseconds that this takes.`,
		Example:           "  muster cluster transfer-leader\n  muster cluster transfer-leader b",
		ValidArgsFunction: completePeers(a),
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 1 {
				return &cmdline.UsageError{Err: fmt.Errorf("unexpected argument %q", args[1]), Try: cmd.CommandPath() + " --help"}
			}
			return nil
		},
	}
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		req := &musterv1.TransferLeaderRequest{}
		if len(args) == 1 {
			req.Id = args[0]
		}
		resp, err := c.Cluster.TransferLeader(cmd.Context(), req)
		if status.Code(err) == codes.NotFound {
			return noPeer(req.GetId())
		}
		if err != nil {
			return err
		}
		return a.Print(resp, func(t *cmdline.Table) { t.Text("server/%s is the leader", resp.GetLeaderId()) })
	})
	return cmd
}

func completePeers(a *cmdline.App) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return a.Complete(func(c *cmdline.Conn) ([]string, error) {
			resp, err := c.Cluster.ListPeers(cmd.Context(), &musterv1.ListPeersRequest{})
			return each(resp.GetPeers(), (*musterv1.Peer).GetId), err
		})
	}
}
