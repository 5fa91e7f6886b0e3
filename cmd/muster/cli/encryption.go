package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/cmd/muster/internal/daemon"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/atrest"
)

// snapshotPassphraseEnv holds the passphrase of a snapshot if no file does.
const snapshotPassphraseEnv = "MUSTER_SNAPSHOT_PASSPHRASE"

// snapshotKeyFlags adds the flags for the key of a snapshot. The function returns the key; nil if none is
// given.
func snapshotKeyFlags(env cmdline.Env, cmd *cobra.Command, saves bool) func() (*atrest.Keys, error) {
	var recipient, identityFile, passphraseFile string
	fl := cmd.Flags()
	if saves {
		fl.StringVar(&recipient, "recipient", "", "age public key to encrypt to, age1...")
	}
	fl.StringVar(&identityFile, "identity-file", "", "file with the backup's secret key, as written by age-keygen")
	fl.StringVar(&passphraseFile, "passphrase-file", "", "file with the backup's passphrase (or the passphrase itself in "+snapshotPassphraseEnv+")")
	return func() (keys *atrest.Keys, err error) {
		var given []string
		for _, name := range []string{"recipient", "identity-file", "passphrase-file"} {
			if !fl.Changed(name) {
				continue
			}
			if fl.Lookup(name).Value.String() == "" { // an unset variable must not make a backup in clear
				return nil, cmdline.Usagef("--%s is empty", name)
			}
			given = append(given, "--"+name)
		}
		switch {
		case len(given) > 1:
			return nil, cmdline.Usagef("%s are mutually exclusive", strings.Join(given, " and "))
		case recipient != "":
			keys, err = atrest.PublicKey(recipient)
		case identityFile != "":
			keys, err = atrest.Load(env.Path(identityFile))
		default:
			return daemon.ReadPassphrase(env, passphraseFile, snapshotPassphraseEnv)
		}
		if err != nil {
			return nil, cmdline.Usagef("%s: %s", given[0], err)
		}
		return keys, nil
	}
}

// encryptTo writes the snapshot to w, in clear if keys is nil. It returns the keys that read it back.
func (s *snapshotStream) encryptTo(w io.Writer, keys *atrest.Keys) (*musterv1.SnapshotInfo, *atrest.Keys, error) {
	if keys == nil {
		info, err := s.copyTo(w)
		return info, nil, err
	}
	secret, back, err := keys.EncryptReadable(w)
	if err != nil {
		return nil, nil, fmt.Errorf("encrypt the backup: %w", err)
	}
	info, err := s.copyTo(secret)
	if err != nil {
		return nil, nil, err
	}
	return info, back, secret.Close()
}

// serversRecipient returns the key of the scheduled backups, and a usage error if the responding server names none.
func (c *client) serversRecipient(ctx context.Context) (*atrest.Keys, error) {
	status, err := c.Cluster.GetClusterStatus(ctx, &musterv1.GetClusterStatusRequest{})
	if err != nil {
		return nil, err
	}
	if status.GetBackupRecipient() == "" {
		return nil, &cmdline.UsageError{
			Err: fmt.Errorf("a backup has every secret, and server %s names no backup_recipient to encrypt it to", status.GetServerId()),
			Try: "--recipient age1..., --passphrase-file FILE, or --plaintext",
		}
	}
	keys, err := atrest.PublicKey(status.GetBackupRecipient())
	if err != nil {
		return nil, fmt.Errorf("backup_recipient of server %s: %w", status.GetServerId(), err)
	}
	c.App.Say("Encrypting to the servers' backup_recipient, %s.", status.GetBackupRecipient())
	return keys, nil
}

// decrypted returns the plaintext of a snapshot, which may be in clear. keys may be nil.
func decrypted(name string, file io.Reader, keys *atrest.Keys) (_ io.Reader, encrypted bool, err error) {
	r := bufio.NewReaderSize(file, snapshotChunk)
	if head, _ := r.Peek(atrest.MagicSize); !atrest.IsStream(head) { // the next read reports an error
		return r, false, nil
	}
	if keys == nil {
		return nil, true, &cmdline.UsageError{Err: fmt.Errorf("%s is encrypted", name), Try: "--identity-file FILE or --passphrase-file FILE"}
	}
	plain, err := keys.Decrypt(r)
	if errors.Is(err, atrest.ErrKey) {
		return nil, true, cmdline.Usagef("%s is encrypted with another key or passphrase", name)
	}
	if err != nil {
		return nil, true, cmdline.Usagef("%s is corrupt: %s", name, err)
	}
	return plain, true, nil
}

// sayInClear warns of a backup that is not encrypted.
func sayInClear(a *cmdline.App, encrypted bool) {
	if !encrypted {
		a.Say("The backup is not encrypted: it contains every secret in plaintext. Save it with --recipient or --passphrase-file to encrypt it.")
	}
}
