package cli

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func doctorCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check the cluster and its data planes, and say what to do",
		Long: `Check the quorum, the servers' disks, clocks, versions and backups, what expires next,
what an upgrade would change, stale secrets, failing dependencies, refused objects, lost data planes,
overdue rollouts and the costliest groups. It works without a quorum. A key for some groups gets
the checks of those groups.

The exit code is 7 if a check fails. Warnings do not change it. A check that could not see
everything, as when a server is unreachable, is a warning.`,
		Example: "  muster doctor\n  muster doctor -o json",
		Args:    cmdline.NoArgs,
	}
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		if !c.preferLedOf(cmd.Context(), release.Current) { // only those have the upgrade check
			c.preferLed(cmd.Context())
		}
		resp, err := musterv1.NewDoctorServiceClient(c.Servers).Diagnose(cmd.Context(), &musterv1.DiagnoseRequest{})
		if err != nil {
			return err
		}
		if err := a.Print(resp, func(t *cmdline.Table) { diagnosisTable(t, resp) }); err != nil {
			return err
		}
		failed := 0
		for _, f := range resp.GetFindings() {
			if f.GetSeverity() >= musterv1.Severity_SEVERITY_FAILURE {
				failed++
			}
		}
		if failed > 0 {
			return &cmdline.Failure{Err: fmt.Errorf("found %s", cmdline.Plural(failed, "failure")), Code: cmdline.ExitTimeout}
		}
		return nil
	})
	return cmd
}

func diagnosisTable(t *cmdline.Table, d *musterv1.DiagnoseResponse) {
	t.Header("RESULT", "CHECK", "FINDING")
	all := d.GetFindings()
	for i, f := range all {
		result, text := t.Paint(cmdline.Red, "FAIL"), f.GetMessage()
		if f.GetSeverity() == musterv1.Severity_SEVERITY_OK {
			result = t.Paint(cmdline.Green, "OK")
		} else if f.GetSeverity() == musterv1.Severity_SEVERITY_WARNING {
			result = t.Paint(cmdline.Yellow, "WARN")
		}
		if f.GetGroup() != "" {
			text = "group " + f.GetGroup() + ": " + text
		}
		t.Row(result, f.GetCheck(), text)
		if f.GetAction() != "" && (i+1 == len(all) || all[i+1].GetAction() != f.GetAction()) { // once for consecutive findings
			t.Row(t.Paint(cmdline.Plain, ""), "", "-> "+f.GetAction())
		}
	}
	if len(d.GetExpirations()) > 0 {
		t.Text("")
		t.Header("EXPIRES", "KIND", "GROUP", "NAME")
	}
	for _, e := range d.GetExpirations() {
		t.Row(e.GetExpiresAt().AsTime().Format(time.RFC3339), e.GetKind(), cmdline.OrDash(e.GetGroup()), cmp.Or(e.GetDisplayName(), e.GetName()))
	}
	if len(d.GetCosts()) > 0 {
		t.Text("")
		t.Header("COSTLIEST GROUPS", "COMPILE TIME", "COMPILED SIZE", "DATA PLANES")
	}
	for _, c := range d.GetCosts() {
		t.Row(c.GetGroup(), c.GetCompileTime().AsDuration().Round(time.Millisecond).String(), byteSize(c.GetCompiledBytes()), strconv.Itoa(int(c.GetDataPlanes())))
	}
}
