package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/audit"
	"github.com/musterhq/muster/server/auth"
)

// followEvery is how often --follow asks for new records.
const followEvery = time.Second

func auditCommand(a *cmdline.App) *cobra.Command {
	req := &musterv1.ListAuditRecordsRequest{}
	var since string
	var follow bool
	cmd := &cobra.Command{
		Use:   "audit",
		Short: "Show the audit log: who did what, from where and with what result",
		Long: `Show the audit log, newest last: changes, refused calls, revealed secrets, backups, API keys
and logins. You see the groups in your API key's scope, including deleted ones; an admin of
all groups also sees cluster-level records.

Filters take several values, separated by commas. Identical refused or failed calls are
aggregated over ten minutes.`,
		Example: `  muster audit -g shop --since 7d
  muster audit --action delete-group,commit --author ann -o json
  muster audit --result refused --follow`,
		Args: cmdline.NoArgs,
	}
	f := cmd.Flags()
	f.StringSliceVarP(&req.Groups, "group", "g", nil, "only these groups, by id or name (default: all)")
	f.StringSliceVar(&req.Authors, "author", nil, "only these API keys")
	f.StringSliceVar(&req.Actions, "action", nil, "only these actions, such as commit, delete-group, reveal (secrets) or sign-in")
	f.StringSliceVar(&req.Results, "result", nil, "only these results: ok, refused, failed")
	f.StringVar(&since, "since", "", "start time: a duration such as 12h or 7d, or a time such as 2026-01-31T08:00:00Z")
	f.Uint32Var(&req.Limit, "limit", 100, "number of most recent records to show; 0 shows all")
	f.BoolVarP(&follow, "follow", "f", false, "stream new records until interrupted; with -o json, one per line")
	a.OutputFlag(cmd)
	_ = cmd.RegisterFlagCompletionFunc("group", a.CompleteGroups)
	_ = cmd.RegisterFlagCompletionFunc("action", cobra.FixedCompletions(auth.Actions(), cobra.ShellCompDirectiveNoFileComp))
	_ = cmd.RegisterFlagCompletionFunc("result", cobra.FixedCompletions(auth.Results(), cobra.ShellCompDirectiveNoFileComp))
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		if follow && a.Output == "yaml" {
			return cmdline.Usagef("--follow prints a table or json, not yaml")
		}
		if since != "" {
			from, err := time.Parse(time.RFC3339, since)
			if err != nil {
				ago, err := parseDays("--since", since)
				if err != nil {
					return cmdline.Usagef("--since %q is neither a duration such as 12h or 7d nor a time such as 2026-01-31T08:00:00Z", since)
				}
				from = a.Env.Now().Add(-ago)
			}
			req.Since = timestamppb.New(from)
		}
		resp, err := c.Access.ListAuditRecords(cmd.Context(), req)
		if err != nil {
			return err
		}
		if resp.GetMore() {
			a.Say("Only the newest %d are shown; see --limit.", req.GetLimit())
		}
		if follow {
			return followRecords(cmd.Context(), a, c, req, resp)
		}
		entries := []audit.Entry{}
		for _, r := range resp.GetRecords() {
			entries = append(entries, audit.EntryOf(r))
		}
		return a.Print(entries, func(t *cmdline.Table) { recordTable(t, true, resp.GetRecords()) })
	})
	return cmd
}

// recordTable adds a row for each record.
func recordTable(t *cmdline.Table, header bool, records []*musterv1.AuditRecord) {
	if header {
		t.Header("WHEN", "AUTHOR", "FROM", "ACTION", "GROUP", "REVISION", "RESULT", "DETAIL")
	}
	for _, r := range records {
		revision := "-"
		if r.GetRevision() > 0 {
			revision = rev(r.GetRevision())
		}
		detail := cmp.Or(r.GetDisplayDetail(), r.GetDetail())
		if r.GetTimes() > 1 {
			detail = fmt.Sprintf("%d times: %s", r.GetTimes(), detail)
		}
		t.Row(r.GetAt().AsTime().Format(time.DateTime+"Z"), cmdline.OrDash(r.GetAuthor()), cmdline.OrDash(r.GetAddress()), r.GetAction(), cmdline.OrDash(r.GetGroup()),
			revision, r.GetResult(), detail)
	}
}

// followRecords prints an answer and then what is added after it, until ctx ends.
func followRecords(ctx context.Context, a *cmdline.App, c *client, req *musterv1.ListAuditRecordsRequest, resp *musterv1.ListAuditRecordsResponse) error {
	tick := time.NewTicker(followEvery)
	defer tick.Stop()
	req.Limit = 0
	for header := true; ; header = false {
		if err := printRecords(a, header, resp.GetRecords()); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		var err error
		req.After = resp.GetPosition()
		if resp, err = c.Access.ListAuditRecords(ctx, req); ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
	}
}

func printRecords(a *cmdline.App, header bool, records []*musterv1.AuditRecord) error {
	if a.Output != "json" {
		t := &cmdline.Table{}
		recordTable(t, header, records)
		return t.Flush(a.Env.Stdout)
	}
	out := json.NewEncoder(a.Env.Stdout)
	for _, r := range records {
		if err := out.Encode(audit.EntryOf(r)); err != nil {
			return err
		}
	}
	return nil
}
