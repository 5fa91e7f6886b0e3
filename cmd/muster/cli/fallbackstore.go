package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/drill"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/cmd/muster/internal/daemon"
)

func fallbackStoreCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "fallback-store",
		Short: "List and test the last good configurations in a bucket",
		Long: `Relays (--fallback-store) and backup gateways (--fallback-store-write) write the last
revisions of their groups to an S3-compatible bucket. Relays, agents and gateways read
them when they have neither a server nor a configuration on disk. These commands need
no server, only the bucket: credentials in AWS_ACCESS_KEY_ID and
AWS_SECRET_ACCESS_KEY or a file, the key in MUSTER_FALLBACK_STORE_KEY or a file.`,
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(fallbackStoreListCommand(a), fallbackStoreDrillCommand(a))
	return cmd
}

// keptSnapshot is a snapshot as it is printed.
type keptSnapshot struct {
	Object   string    `json:"object"`
	Group    string    `json:"group"`
	Epoch    uint64    `json:"epoch"`
	Revision uint64    `json:"revision"`
	Writer   string    `json:"writer"`
	Bytes    int64     `json:"bytes"`
	Written  time.Time `json:"written"`
}

func writerOf(relay bool) string {
	if relay {
		return "relay"
	}
	return "gateway"
}

func fallbackStoreListCommand(a *cmdline.App) *cobra.Command {
	var h daemon.StoreFlags
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List a group's snapshots in the fallback store, newest first",
		Example: "  muster fallback-store list -g edge --fallback-store s3://edge-config/prod",
		Args:    cmdline.NoArgs,
	}
	h.Register(cmd.Flags())
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		t, err := a.Target()
		if err != nil {
			return err
		}
		store, err := h.OpenRequired(a, "")
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), a.RequestTimeout)
		defer cancel()
		kept, err := store.Snapshots(ctx, t.Group)
		if err != nil {
			return bucketFailure(err)
		}
		if len(kept) == 0 {
			return nothingInStore(t.Group)
		}
		out := make([]keptSnapshot, len(kept))
		for i, k := range kept {
			out[i] = keptSnapshot{k.Name, k.Group, k.Epoch, k.Revision, writerOf(k.Relay), k.Size, k.Modified.UTC()}
		}
		return a.Print(out, func(t *cmdline.Table) {
			t.Header("GROUP", "EPOCH", "REVISION", "WRITER", "SIZE", "WRITTEN")
			for _, k := range out {
				t.Row(k.Group, fmt.Sprint(k.Epoch), fmt.Sprint(k.Revision), k.Writer, byteSize(uint64(k.Bytes)), ago(a.Env.Now().Sub(k.Written)))
			}
		})
	}
	return cmd
}

// ago returns how long ago something was.
func ago(d time.Duration) string { return max(d, 0).Round(time.Second).String() + " ago" }

func bucketFailure(err error) error {
	return &cmdline.Failure{Err: err, Code: cmdline.ExitUnavailable, Try: "the endpoint, the bucket's name and the credentials"}
}

func fallbackStoreDrillCommand(a *cmdline.App) *cobra.Command {
	var h daemon.StoreFlags
	var manifestFile, as, level string
	var timeout time.Duration
	var atLeast uint64
	cmd := &cobra.Command{
		Use:   "drill",
		Short: "Test that a site without a control plane can start from the fallback store",
		Long: `Read the newest snapshot of a group from the fallback store, check its checksums,
version and signature, and start from it alone, on loopback: the embedded gateway, and
an agent with a data plane. No server is needed, and no request goes to an upstream,
except active health checks and DNS lookups.

The exit code is 0 when everything serves; 2 when the newest snapshot is refused, too old or
cannot be served; 3 when there is none; 6 when the bucket cannot be read; 7 when serving
takes too long.`,
		Example: `  muster fallback-store drill -g edge --fallback-store s3://edge-config/prod
  muster fallback-store drill -g edge --fallback-store s3://edge-config/prod --manifest-key-file manifest.pub \
      --min-epoch 3 -o json`,
		Args: cmdline.NoArgs,
	}
	fl := cmd.Flags()
	h.Register(fl)
	fl.StringVar(&manifestFile, "manifest-key-file", "", "PEM file of public keys; the snapshot must be signed with one of them")
	fl.StringVar(&as, "as", "", "gateway or agent (default: both, or the gateway if no relay wrote the snapshot)")
	fl.Uint64Var(&atLeast, "min-epoch", 0, "refuse a snapshot with a lower epoch; muster cluster status shows the current one")
	fl.DurationVar(&timeout, "timeout", 30*time.Second, "timeout for each start")
	fl.StringVar(&level, "log-level", "error", "debug, info, warn or error")
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		t, err := a.Target()
		if err != nil {
			return err
		}
		if as != "" && as != "gateway" && as != "agent" {
			return cmdline.Usagef("--as %q is not one of gateway, agent", as)
		}
		var log *slog.Logger
		if log, err = a.NewLogger(level, "text"); err != nil {
			return err
		}
		store, err := h.OpenRequired(a, manifestFile)
		if err != nil {
			return err
		}
		report, err := drill.Run(cmd.Context(), drill.Config{
			Store: store, Group: t.Group, As: drill.As(as), MinEpoch: atLeast, Timeout: timeout, Logger: log,
		})
		if err != nil {
			return drillFailure(err, t.Group)
		}
		return a.Print(report, func(t *cmdline.Table) { fillDrill(a.Env, t, report, len(manifestFile) > 0) })
	}
	return cmd
}

func fillDrill(env cmdline.Env, t *cmdline.Table, r *drill.Report, signed bool) {
	t.Row("group", r.Group)
	t.Row("epoch, revision", fmt.Sprintf("%d, %d", r.Epoch, r.Revision))
	t.Row("object", fmt.Sprintf("%s, %s, written %s by a %s", r.Object, byteSize(uint64(r.Bytes)), ago(env.Now().Sub(r.Written)), writerOf(r.Relay)))
	checks := "checksums, group, version"
	if r.Relay {
		checks += ", manifest"
	}
	if signed {
		checks += ", signature"
	}
	t.Row("checked", checks)
	t.Row("resources", fmt.Sprint(r.Resources))
	if s := r.Gateway; s != nil {
		what := "no listener"
		if len(s.Listeners) > 0 {
			what = strings.Join(s.Listeners, " and ")
		}
		t.Row("gateway", fmt.Sprintf("serves %s after %.2f s", what, s.Seconds))
	}
	if s := r.Agent; s != nil {
		t.Row("agent", fmt.Sprintf("serves %s after %.2f s", cmdline.Plural(s.Resources, "resource"), s.Seconds))
	}
}

func nothingInStore(group string) error {
	return &cmdline.Failure{
		Err: fmt.Errorf("the fallback store has no snapshot of the group %q", group), Code: cmdline.ExitNotFound,
		Try: "muster fallback-store list; is a relay or a backup gateway writing there?",
	}
}

func drillFailure(err error, group string) error {
	switch {
	case errors.Is(err, drill.ErrNothing):
		return nothingInStore(group)
	case errors.Is(err, drill.ErrTimeout):
		return &cmdline.Failure{Err: err, Code: cmdline.ExitTimeout, Try: "muster fallback-store drill --log-level info"}
	case errors.Is(err, drill.ErrRefused), errors.Is(err, drill.ErrServes):
		return &cmdline.Failure{Err: err, Code: cmdline.ExitInvalid, Try: "muster fallback-store drill --log-level info"}
	}
	return bucketFailure(err)
}
