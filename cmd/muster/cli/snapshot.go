package cli

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/atomicfile"
	"github.com/musterhq/muster/internal/failover"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/atrest"
	"github.com/musterhq/muster/raftstore/state"
)

// snapshotChunk is the size of the chunks of a snapshot, in bytes.
const snapshotChunk = 256 << 10

func snapshotCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "backup",
		Short: "Back up and restore the whole cluster",
		Long: `Back up the whole cluster to one file, a snapshot, and restore it. It has all groups with their
history, private keys and credentials, the hashes of API keys, and the key of the cluster's
CA, so it is encrypted by default. It does not include the servers' own settings, certificates
and key files. Servers with the setting backup_store save such files on a schedule.`,
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(snapshotSaveCommand(a), snapshotInspectCommand(a), snapshotRestoreCommand(a))
	return cmd
}

func snapshotSaveCommand(a *cmdline.App) *cobra.Command {
	var overwrite, stale, plaintext bool
	cmd := &cobra.Command{
		Use:   "save FILE",
		Short: "Write all committed data to a file",
		Long: `Write all committed data to a file with mode 0600, or to stdout with -. The file appears
under its name only when it is complete, checked and on disk.

The file is encrypted in age format: to the key or passphrase that you give, or else to the
servers' backup_recipient. Nothing but its secret key is needed to restore it, on any machine.
Without any key the command fails, unless you pass --plaintext.

Saving needs a quorum. With --stale the responding server saves what it has stored, which
may lack acknowledged writes and contain unacknowledged ones. The file is marked as stale.`,
		Example: `  muster backup save muster.snap
  muster backup save /backup/muster-$(date +%F).snap --recipient age1...
  muster backup save - --passphrase-file phrase.txt > muster.snap`,
		Args: cmdline.ExactArgs("FILE"),
	}
	cmd.Flags().BoolVar(&overwrite, "overwrite", false, "replace an existing FILE")
	cmd.Flags().BoolVar(&stale, "stale", false, "save what the responding server has, without a quorum")
	cmd.Flags().BoolVar(&plaintext, "plaintext", false, "do not encrypt the file, which then has every secret in plaintext")
	givenKeys := snapshotKeyFlags(a.Env, cmd, true)
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		name := args[0]
		if name == "-" && a.Env.StdoutTTY {
			return &cmdline.UsageError{Err: errors.New("will not write a snapshot to a terminal"), Try: "muster backup save FILE"}
		}
		keys, err := givenKeys()
		if err != nil {
			return err
		}
		if plaintext && keys != nil {
			return cmdline.Usagef("--plaintext cannot be combined with a key, or with a passphrase in a file or in %s", snapshotPassphraseEnv)
		}
		c, err := connect(a)
		if err != nil {
			return err
		}
		defer c.Close()
		c.stale = stale
		if keys == nil && !plaintext {
			if keys, err = c.serversRecipient(cmd.Context()); err != nil {
				return err
			}
		}
		if name == "-" {
			var info *musterv1.SnapshotInfo
			out := &countingWriter{w: a.Env.Stdout}
			err := c.saveFrom(cmd.Context(), func(s *snapshotStream) (err error) {
				info, _, err = s.encryptTo(out, keys)
				if out.n > 0 && (failover.Retriable(err) || errors.Is(err, failover.ErrSilent)) {
					// Written output cannot be taken back, so there is no retry.
					err = &cmdline.Failure{Err: fmt.Errorf("the snapshot was truncated after %d bytes: %s", out.n, cmdline.Message(err)), Code: cmdline.ExitUnavailable}
				}
				return err
			})
			if err != nil {
				return err
			}
			a.Say("Saved %s.", describeSnapshot(info))
			sayInClear(a, keys != nil)
			return nil
		}
		path := a.Env.Path(name)
		if !overwrite {
			if _, err := os.Lstat(path); err == nil {
				return &cmdline.Failure{Err: fmt.Errorf("%s exists", name), Code: cmdline.ExitConflict, Try: "muster backup save " + cmdline.ShellQuote(name) + " --overwrite"}
			}
		}
		info, err := c.saveFile(cmd.Context(), path, keys)
		if err != nil {
			return err
		}
		sayInClear(a, keys != nil)
		return a.Print(info, func(t *cmdline.Table) {
			t.Text("saved %s to %s", describeSnapshot(info), name)
		})
	}
	return cmd
}

// saveFile writes a snapshot to a temporary file, checks it and renames it to path, so that an
// incomplete backup never appears there.
func (c *client) saveFile(ctx context.Context, path string, keys *atrest.Keys) (info *musterv1.SnapshotInfo, _ error) {
	var failed error // says by itself what went wrong
	err := atomicfile.WriteFunc(path, 0o600, func(tmp *os.File) error {
		failed = c.saveFrom(ctx, func(s *snapshotStream) (err error) {
			info, err = writeVerified(tmp, s, keys)
			return err
		})
		return failed
	})
	if err != nil && failed == nil {
		return nil, fmt.Errorf("save snapshot: %w", err)
	}
	return info, failed
}

// writeVerified replaces a file's content with a snapshot, and reads it back.
func writeVerified(file *os.File, s *snapshotStream, keys *atrest.Keys) (*musterv1.SnapshotInfo, error) {
	if err := file.Truncate(0); err != nil {
		return nil, fmt.Errorf("save snapshot: %w", err)
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return nil, fmt.Errorf("save snapshot: %w", err)
	}
	info, back, err := s.encryptTo(file, keys)
	if err != nil {
		return nil, err
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return nil, fmt.Errorf("save snapshot: %w", err)
	}
	return info, verifySaved(file, back, s.sum.Sum(nil))
}

// verifySaved checks that a file holds the bytes with the SHA-256 received, and that they are not
// damaged. A snapshot of a newer version passes: a backup must not depend on this command's age.
func verifySaved(file io.Reader, keys *atrest.Keys, received []byte) error {
	plain, _, err := decrypted("the written file", file, keys)
	if err != nil {
		return err
	}
	sum := sha256.New()
	plain = io.TeeReader(plain, sum)
	if _, err := raftstore.ReadSnapshot(plain); err != nil && !errors.Is(err, state.ErrNewer) {
		return &cmdline.Failure{Err: fmt.Errorf("the written file: %w", err), Code: cmdline.ExitInvalid}
	}
	if _, err := io.Copy(io.Discard, plain); err != nil {
		return fmt.Errorf("read the written file: %w", err)
	}
	if !bytes.Equal(sum.Sum(nil), received) {
		return errors.New("the written file differs from the data that the server sent")
	}
	return nil
}

func snapshotInspectCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "inspect FILE",
		Short: "Check a snapshot file and list its contents",
		Long: `Check a whole snapshot file, or stdin with -, and list its groups with their revisions and
last changes, and the release that a restore needs. It needs no server. The exit code is 2 if
the file is corrupt.`,
		Example: "  muster backup inspect muster.snap\n  muster backup inspect muster.snap --identity-file backup.key",
		Args:    cmdline.ExactArgs("FILE"),
	}
	compile := cmd.Flags().Bool("compile", false, "compile every group with this version, list what it would not serve or would change, and exit with 7 if that needs a step")
	a.OutputFlag(cmd)
	givenKeys := snapshotKeyFlags(a.Env, cmd, false)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		keys, err := givenKeys()
		if err != nil {
			return err
		}
		file, err := openSnapshot(a.Env, args[0])
		if err != nil {
			return err
		}
		defer file.Close()
		plain, encrypted, err := decrypted(args[0], file, keys)
		if err != nil {
			return err
		}
		if *compile {
			return compileSnapshot(a, args[0], plain)
		}
		kept, st, err := raftstore.InspectState(plain)
		if err != nil {
			return &cmdline.Failure{Err: fmt.Errorf("%s: %w", args[0], err), Code: cmdline.ExitInvalid}
		}
		sayInClear(a, encrypted)
		info := snapshotInfo(kept)
		info.Contents = raftstore.GroupSummaries(st)
		return a.Print(info, func(t *cmdline.Table) {
			t.Row("epoch", strconv.FormatUint(info.GetEpoch(), 10))
			t.Row("log index", fmt.Sprintf("%d (term %d)", info.GetIndex(), info.GetTerm()))
			t.Row("groups", strconv.FormatUint(info.GetGroups(), 10))
			t.Row("resources", strconv.FormatUint(info.GetResources(), 10))
			t.Row("size", byteSize(info.GetBytes()))
			t.Row("checksum", hex.EncodeToString(info.GetChecksum()))
			if info.GetStale() {
				t.Row("stale", "possibly: it was saved without a quorum")
			}
			t.Row("needs release", info.GetOldestRelease())
			t.Text("")
			t.Header("ID", "NAME", "REVISION", "RESOURCES", "LAST CHANGE")
			for _, g := range info.GetContents() {
				t.Row(g.GetId(), g.GetName(), rev(g.GetRevision()), strconv.FormatUint(g.GetResources(), 10), g.GetUpdatedAt().AsTime().Format(time.RFC3339))
			}
		})
	}
	return cmd
}

func snapshotRestoreCommand(a *cmdline.App) *cobra.Command {
	var yes, accept bool
	var minEpoch uint64
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Replace the state of the whole cluster with a snapshot",
		Long: `Replace the state of the whole cluster with a snapshot, from FILE or from stdin with -.
Changes since the snapshot are lost. This command and the server check the whole file
before anything is replaced. The epoch rises above the cluster's and the snapshot's, so
that data planes accept the restored groups as newer. The cluster can be the original one
or a new one.

The original cluster keeps its current CA, API keys, join tokens and revocations. A new one
adds those of the snapshot to its own, and cannot know what was revoked after the snapshot.

If this release would change the behaviour of a group that an earlier one wrote, the command
lists that first. The servers withhold such a group until you accept the changes.`,
		Example: `  muster backup restore muster.snap
  muster backup restore - --yes --passphrase-file phrase.txt < muster.snap`,
		Args: cmdline.ExactArgs("FILE"),
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	cmd.Flags().Uint64Var(&minEpoch, "min-epoch", 0, "raise the epoch to at least this, for data planes that are ahead")
	cmd.Flags().BoolVar(&accept, "accept-upgrade", false, "accept what this release changes for the groups of an earlier one, and publish them at once")
	givenKeys := snapshotKeyFlags(a.Env, cmd, false)
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		name := args[0]
		if name == "-" && !yes {
			return &cmdline.UsageError{Err: errors.New("cannot both read the snapshot and ask on stdin"), Try: "muster backup restore - --yes"}
		}
		keys, err := givenKeys()
		if err != nil {
			return err
		}
		file, err := openSnapshot(a.Env, name)
		if err != nil {
			return err
		}
		defer file.Close()
		if name == "-" {
			// It is read twice: once to check it, once to send it.
			if file, err = keepAside(file); err != nil {
				return err
			}
			defer file.Close()
		}
		kept, st, err := inspect(name, file, keys)
		if err != nil {
			return err
		}
		accepted, err := announceUpgrade(a, st, accept)
		if err != nil {
			return err
		}
		c, err := connect(a)
		if err != nil {
			return err
		}
		defer c.Close()
		// The stream below is not repeated, so it must start at a server that can serve it.
		c.preferLed(cmd.Context())
		now, err := c.Cluster.GetClusterStatus(cmd.Context(), &musterv1.GetClusterStatusRequest{})
		if err != nil {
			return err
		}
		action := fmt.Sprintf("replace the whole state of the cluster at %s (epoch %d, %s) with %s", c.Target, now.GetEpoch(), cmdline.Plural(int(now.GetGroups()), "group"), describeSnapshot(snapshotInfo(kept)))
		if err := a.Confirm(yes, action, "restore", "muster backup restore "+cmdline.ShellQuote(name)); err != nil {
			return err
		}
		if _, err := file.(io.Seeker).Seek(0, io.SeekStart); err != nil {
			return fmt.Errorf("read snapshot: %w", err)
		}
		plain, _, err := decrypted(name, file, keys)
		if err != nil {
			return err
		}
		if accepted != nil {
			plain = accepted
		}
		resp, err := c.restore(cmd.Context(), plain, minEpoch)
		if err != nil {
			return err
		}
		info := resp.GetInfo()
		err = a.Print(info, func(t *cmdline.Table) {
			t.Text("restored %s, %s; the epoch is now %d", cmdline.Plural(int(info.GetGroups()), "group"), cmdline.Plural(int(info.GetResources()), "resource"), info.GetEpoch())
		})
		for _, warning := range resp.GetWarnings() {
			a.Say("%s", warning)
		}
		return err
	}
	return cmd
}

// restore streams a snapshot to the server, without retries: a second restore would undo writes
// after the first.
func (c *client) restore(ctx context.Context, r io.Reader, minEpoch uint64) (*musterv1.RestoreSnapshotResponse, error) {
	stream, err := c.Cluster.RestoreSnapshot(ctx)
	if err != nil {
		return nil, c.Servers.Unavailable(err)
	}
	chunk := make([]byte, snapshotChunk)
	for {
		n, err := io.ReadFull(r, chunk)
		if n > 0 {
			if sendErr := stream.Send(&musterv1.RestoreSnapshotRequest{Chunk: chunk[:n], MinEpoch: minEpoch}); sendErr != nil {
				break // the answer says why
			}
		}
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			break
		}
		if err != nil {
			return nil, fmt.Errorf("read snapshot: %w", err)
		}
	}
	resp, err := stream.CloseAndRecv()
	if failover.Retriable(err) && !failover.Responded(err) {
		return nil, &cmdline.Failure{Err: fmt.Errorf("%s: the connection was lost, and it is unknown whether the snapshot was restored: %s", c.Target, cmdline.Message(err)),
			Code: cmdline.ExitUnavailable, Try: "muster cluster status; a restore raises the epoch"}
	}
	return resp, err
}

func openSnapshot(env cmdline.Env, name string) (io.ReadCloser, error) {
	if name == "-" {
		return io.NopCloser(env.Stdin), nil
	}
	file, err := os.Open(env.Path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, &cmdline.Failure{Err: fmt.Errorf("read snapshot: %w", err), Code: cmdline.ExitNotFound}
	}
	if err != nil {
		return nil, fmt.Errorf("read snapshot: %w", err)
	}
	return file, nil
}

// keepAside reads a stream into memory, because a container may have no writable directory. Checking a
// snapshot takes more memory than that anyway.
func keepAside(r io.Reader) (io.ReadCloser, error) {
	data, err := io.ReadAll(r)
	if err != nil {
		return nil, fmt.Errorf("read snapshot: %w", err)
	}
	return memoryFile{bytes.NewReader(data)}, nil
}

// memoryFile is a seekable io.ReadCloser.
type memoryFile struct{ *bytes.Reader }

func (memoryFile) Close() error { return nil }

// inspect checks a whole snapshot.
func inspect(name string, r io.Reader, keys *atrest.Keys) (raftstore.SnapshotInfo, *state.State, error) {
	r, _, err := decrypted(name, r, keys)
	if err != nil {
		return raftstore.SnapshotInfo{}, nil, err
	}
	info, st, err := raftstore.InspectState(r)
	if err != nil {
		return info, nil, &cmdline.Failure{Err: fmt.Errorf("%s: %w", name, err), Code: cmdline.ExitInvalid}
	}
	return info, st, nil
}

func snapshotInfo(i raftstore.SnapshotInfo) *musterv1.SnapshotInfo {
	return &musterv1.SnapshotInfo{
		Epoch: i.Epoch, Index: i.Index, Term: i.Term, Groups: uint64(i.Groups), Resources: uint64(i.Resources),
		Bytes: uint64(i.Bytes), Checksum: i.Checksum[:], Stale: i.Stale, OldestRelease: i.Release.String(),
	}
}

func describeSnapshot(i *musterv1.SnapshotInfo) string {
	text := fmt.Sprintf("%s, %s of epoch %d (%s)", cmdline.Plural(int(i.GetGroups()), "group"), cmdline.Plural(int(i.GetResources()), "resource"), i.GetEpoch(), byteSize(i.GetBytes()))
	if i.GetStale() {
		text += ", possibly stale"
	}
	return text
}
