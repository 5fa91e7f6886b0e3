package cli

import (
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func doctorCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check the cluster and its data planes, and say what to do",
		Long: `Check the quorum, the servers' disks, clocks, versions and backups, what expires next,
stale secrets, failing dependencies, refused objects, lost data planes, overdue rollouts and the
costliest groups. It works without a quorum. A key for some groups gets the checks of those groups.

The exit code is 7 if a check fails. Warnings do not change it. A check that could not see
everything, as when a server is unreachable, is a warning.`,
		Example: "  muster doctor\n  muster doctor -o json",
		Args:    noArgs,
	}
	a.outputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		c.preferLedFrom(cmd.Context(), level.Fourth)
		if err := c.requireServer(cmd.Context(), level.Fourth, "muster doctor"); err != nil {
			return err
		}
		resp, err := musterv1.NewDoctorServiceClient(c.servers).Diagnose(cmd.Context(), &musterv1.DiagnoseRequest{})
		if err != nil {
			return err
		}
		if err := a.print(resp, func(t *table) { diagnosisTable(t, resp) }); err != nil {
			return err
		}
		failed := 0
		for _, f := range resp.GetFindings() {
			if f.GetSeverity() >= musterv1.Severity_SEVERITY_FAILURE {
				failed++
			}
		}
		if failed > 0 {
			return &failure{err: fmt.Errorf("found %s", plural(failed, "failure")), code: exitTimeout}
		}
		return nil
	})
	return cmd
}

func diagnosisTable(t *table, d *musterv1.DiagnoseResponse) {
	t.header("RESULT", "CHECK", "FINDING")
	all := d.GetFindings()
	for i, f := range all {
		result, text := t.paint(red, "FAIL"), f.GetMessage()
		if f.GetSeverity() == musterv1.Severity_SEVERITY_OK {
			result = t.paint(green, "OK")
		} else if f.GetSeverity() == musterv1.Severity_SEVERITY_WARNING {
			result = t.paint(yellow, "WARN")
		}
		if f.GetGroup() != "" {
			text = "group " + f.GetGroup() + ": " + text
		}
		t.row(result, f.GetCheck(), text)
		if f.GetAction() != "" && (i+1 == len(all) || all[i+1].GetAction() != f.GetAction()) { // once for consecutive findings
			t.row(t.paint(plain, ""), "", "-> "+f.GetAction())
		}
	}
	if len(d.GetExpirations()) > 0 {
		t.text("")
		t.header("EXPIRES", "KIND", "GROUP", "NAME")
	}
	for _, e := range d.GetExpirations() {
		t.row(e.GetExpiresAt().AsTime().Format(time.RFC3339), e.GetKind(), orDash(e.GetGroup()), e.GetName())
	}
	if len(d.GetCosts()) > 0 {
		t.text("")
		t.header("COSTLIEST GROUPS", "COMPILE TIME", "COMPILED SIZE", "DATA PLANES")
	}
	for _, c := range d.GetCosts() {
		t.row(c.GetGroup(), c.GetCompileTime().AsDuration().Round(time.Millisecond).String(), byteSize(c.GetCompiledBytes()), strconv.Itoa(int(c.GetDataPlanes())))
	}
}
