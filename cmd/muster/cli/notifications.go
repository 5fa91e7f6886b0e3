package cli

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// notifyFlags are the flags that set a group's webhook.
type notifyFlags struct{ url, urlFile, secretFile string }

func (f *notifyFlags) add(cmd *cobra.Command) {
	fl := cmd.Flags()
	fl.StringVar(&f.url, "notify-url", "", `webhook that is notified of rollouts and NACKs; "" removes it`)
	fl.StringVar(&f.urlFile, "notify-url-file", "", "file with that URL, which keeps it out of the process list; - for standard input")
	fl.StringVar(&f.secretFile, "notify-secret-file", "", "file with the whsec_ secret that signs notifications (default: a new one, printed once)")
}

// read returns the webhook that the flags describe, and whether any was given. nil removes the webhook.
func (f *notifyFlags) read(cmd *cobra.Command, env cmdline.Env) (_ *musterv1.Notifications, given bool, err error) {
	plain, inFile, signed := cmd.Flags().Changed("notify-url"), cmd.Flags().Changed("notify-url-file"), cmd.Flags().Changed("notify-secret-file")
	switch {
	case plain && inFile:
		return nil, false, cmdline.Usagef("give either --notify-url or --notify-url-file")
	case plain && f.url == "" && signed:
		return nil, false, cmdline.Usagef(`--notify-url "" removes the webhook, so it takes no secret`)
	case f.urlFile == "-" && f.secretFile == "-":
		return nil, false, cmdline.Usagef("only one of the URL and the secret can come from standard input")
	case f.url == "" && !inFile && !signed:
		return nil, plain, nil
	}
	hook := &musterv1.Notifications{Url: cmp.Or(f.url, state.Mask)}
	if inFile {
		hook.Url, err = readSecretValue(env, "--notify-url-file", f.urlFile)
	}
	if signed && err == nil {
		hook.Secret, err = readSecretValue(env, "--notify-secret-file", f.secretFile)
	}
	return hook, true, err
}

// readSecretValue reads a flag's file. Errors do not quote its name, which by mistake may be the secret itself.
func readSecretValue(env cmdline.Env, flag, name string) (string, error) {
	var content []byte
	var err error
	if name == "-" {
		content, err = io.ReadAll(env.Stdin)
	} else {
		content, err = os.ReadFile(env.Path(name))
	}
	if withName, ok := errors.AsType[*fs.PathError](err); ok {
		err = withName.Err
	}
	value := strings.TrimSpace(strings.TrimPrefix(string(content), "\ufeff"))
	switch {
	case err != nil:
		return "", cmdline.Usagef("cannot read the file of %s: %v", flag, err)
	case value == "":
		return "", cmdline.Usagef("the file of %s is empty", flag)
	}
	return value, nil
}

// generatedSecret prints the signing secret if the servers have just generated it.
func generatedSecret(t *cmdline.Table, sent *musterv1.Notifications, g *musterv1.Group) {
	switch secret := g.GetNotifications().GetSecret(); {
	case sent == nil || sent.GetSecret() != "":
	case secret == state.Mask:
		t.Text("The response with the signing secret was lost. If you need the secret, set the URL again.")
	default:
		t.Text("Signing secret, shown only now: %s", secret)
	}
}
