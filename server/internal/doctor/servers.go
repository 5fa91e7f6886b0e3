package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/quorum"
)

const (
	// lowDisk is the free space below which a disk gets a warning, unless the log is larger: a snapshot
	// may need as much again.
	lowDisk = 1 << 30
	// Beyond skewWarning, times in the history and the audit log are out of order. Beyond skewFailure, new
	// certificates are not valid yet on some servers.
	skewWarning = 2 * time.Second
	skewFailure = 5 * time.Minute
	// manualBackupAge is the age at which a backup without a schedule counts as old.
	manualBackupAge = 25 * time.Hour
)

func (f *Facts) checkServers(out *findings) string {
	f.checkLinks(out)
	for _, s := range f.Servers {
		if skipped := s.Report.GetSkippedEntries(); len(skipped) > 0 {
			out.add(failure, "", "Read its log for the cause, report it as a fault, and repeat the write.",
				"server %s has skipped a write that cannot be applied, in the log entries %s", s.GetId(), strings.Trim(fmt.Sprint(skipped), "[]"))
		}
		switch id := s.GetId(); {
		case !quorum.Runs(s.Peer):
			action := "Start it or check the network."
			if slices.ContainsFunc(f.Servers, Server.leads) { // a removal needs a quorum
				action += " If it is gone for good, run muster cluster remove " + id + ", and see " + manual.URL("docs/operate/servers.md#replacing-a-server")
			}
			out.add(failure, "", action, "server %s is unreachable at %s", id, s.GetAddress())
		case s.Report.GetLeaderError() != "":
			out.add(failure, "", "Open the leader's Raft port to the other servers, or move the leadership with muster cluster transfer-leader.",
				"writes at server %s fail: %s", id, s.Report.GetLeaderError())
		case !s.GetReady():
			out.add(failure, "", "Read its log; "+manual.URL("docs/on-call/recovery.md")+" explains servers that are behind or differ.",
				"server %s is not ready: %s", id, cmp.Or(s.GetNotReadyReason(), "it is catching up"))
		case !s.GetReachable(): // checkLinks has the reason for the missing report
		case s.Report == nil:
			out.add(warning, "", "Read its log.",
				"server %s sent no report, so its disk, clock, certificates and backups were not checked", id)
		case !s.GetVoter():
			out.add(warning, "", "Wait until it has caught up. If this lasts, check its disk and network.", "server %s has no vote yet", id)
		}
	}
	return count(len(f.Servers), "server") + " ready"
}

func (f *Facts) checkDisks(out *findings) string {
	var passed string
	var least uint64
	for _, s := range f.Servers {
		const action = "Free some space in its data directory, or enlarge the disk."
		switch free := s.Report.GetFreeBytes(); {
		case s.GetDiskFull():
			out.add(failure, "", action, "the disk of server %s is full", s.GetId())
		case free == 0: // not known
		case free < max(lowDisk, s.Report.GetLogBytes()):
			out.add(warning, "", action, "server %s has %s free, beside a log of %s", s.GetId(), humanize.IBytes(free), humanize.IBytes(s.Report.GetLogBytes()))
		case least == 0 || free < least:
			least, passed = free, fmt.Sprintf("the fullest disk, of server %s, has %s free", s.GetId(), humanize.IBytes(free))
		}
	}
	return passed
}

// checkClocks reports only the offset that the round trip cannot explain.
func (f *Facts) checkClocks(out *findings) string {
	const action = "Synchronize the clocks of all servers, for example with NTP."
	for _, s := range f.Servers {
		if s.Report == nil {
			continue
		}
		theirs := s.Report.GetTime().AsTime()
		skew, direction := theirs.Sub(s.Answered), "ahead of"
		if theirs.Before(s.Asked) {
			skew, direction = s.Asked.Sub(theirs), "behind"
		}
		if skew >= skewWarning {
			severity := warning
			if skew >= skewFailure {
				severity = failure
			}
			out.add(severity, "", action, "the clock of server %s is %s %s that of the responding server", s.GetId(), span(skew), direction)
		}
	}
	return "the servers' clocks agree within " + span(skewWarning)
}

func (f *Facts) checkFirstKey(out *findings) string {
	if f.FirstKey {
		out.add(warning, "", "Replace it with muster api-key rotate admin --overlap 0.",
			"the first API key still works: it administers the whole cluster, and may be in a log or a file")
	}
	for _, s := range f.Servers {
		if s.Report.GetFirstApiKey() {
			out.add(warning, "", "Create another admin key, and run muster api-key revoke admin with --addr set to that server.",
				"the first API key of server %s still works there: it administers the whole cluster, and may be in a log or a file", s.GetId())
		}
	}
	return "no key from a server's first start is valid"
}

func (f *Facts) checkBackups(out *findings) string {
	var newest time.Time
	var passed string
	scheduled := false
	for _, s := range f.Servers {
		b := s.Report.GetBackups()
		if b == nil {
			continue
		}
		scheduled = true
		const action = "Check the server's backup settings, its access to the store, and its log."
		at, cause := b.GetNewestAt().AsTime(), ""
		if b.GetError() != "" {
			cause = ": " + b.GetError()
		}
		switch age := f.Now.Sub(at); {
		case b.GetNewest() == "" && !b.GetListed() && cause == "":
			out.add(warning, "", "It lists the store once it is ready. Until then, look in the store itself.", "server %s has not listed its backups", s.GetId())
		case b.GetNewest() == "" && !b.GetListed():
			out.add(failure, "", action, "the backups of server %s are unknown%s", s.GetId(), cause)
		case b.GetNewest() == "" && cause == "":
			out.add(warning, "", "Wait for its first backup to finish.", "server %s has no backup of this cluster yet", s.GetId())
		case b.GetNewest() == "":
			out.add(failure, "", action, "server %s has no backup of this cluster%s", s.GetId(), cause)
		case age > 2*b.GetInterval().AsDuration():
			out.add(failure, "", action, "the newest backup of server %s is %s old%s", s.GetId(), span(age), cause)
		case cause != "":
			out.add(warning, "", action, "the last attempt of server %s failed%s", s.GetId(), cause)
		case at.After(newest):
			newest, passed = at, fmt.Sprintf("the newest backup of this cluster is %s old: %s", span(age), b.GetNewest())
		}
	}
	if scheduled || slices.ContainsFunc(f.Servers, func(s Server) bool { return !s.GetReachable() }) { // that one may take them
		return passed
	}
	action := "Set backup_store and backup_recipient on the servers; see " + manual.URL("docs/operate/backup.md")
	age := f.Now.Sub(f.ManualBackup)
	switch {
	case f.ManualBackup.IsZero():
		out.add(warning, "", action, "no backups are scheduled, and the audit log has no muster backup save")
	case age > manualBackupAge:
		out.add(warning, "", action, "no backups are scheduled, and muster backup save last ran %s ago", span(age))
	}
	return fmt.Sprintf("muster backup save last ran %s ago", span(age))
}
