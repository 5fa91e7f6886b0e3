package cli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/failover"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	_ "github.com/musterhq/muster/resource/xdstypes" // what an xds_resource may hold
)

func editCommand(a *cmdline.App) *cobra.Command {
	var reveal bool
	var w writeFlags
	cmd := &cobra.Command{
		Use:   "edit KIND ID | KIND/ID",
		Short: "Change one resource in your editor",
		Long: `Open one resource in $VISUAL, $EDITOR or vi, as dump writes it, and apply what you save. It
never overwrites a change that somebody else makes in the meantime. If your edit is refused,
it is saved in a file.`,
		Example: `  muster edit route/orders
  EDITOR="code --wait" muster edit service shop -g edge --wait`,
		Args:              cobra.RangeArgs(1, 2),
		ValidArgsFunction: completeResources(a),
	}
	cmd.Flags().BoolVar(&reveal, "reveal-secrets", false, "show private keys and credentials; otherwise they are *** and stay unchanged")
	w.add(cmd)
	w.addRollout(cmd, true)
	a.StoredOwnerFlag(cmd, "owner of the object")
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		key, one, err := keyArgs(args)
		if err != nil {
			return err
		} else if !one {
			return cmdline.Usagef("the id is missing: write %s/ID", args[0])
		}
		c, err := connect(a)
		if err != nil {
			return err
		}
		defer c.Close()
		before, err := c.find(cmd.Context(), key, 0, reveal)
		if err != nil {
			return c.noResource(err, key)
		}
		file, err := editFile(cmd.Context(), a, c.Group, before.GetResource())
		if file == "" {
			return err
		}
		var resp *musterv1.CommitResponse
		if err == nil {
			err = w.retrying(cmd.Context(), c, func() (err error) {
				resp, err = applyEdited(cmd.Context(), a.Env, c, file, before, reveal, &w)
				return err
			})
		}
		if err != nil {
			code, _ := cmdline.Classify(err)
			return &cmdline.Failure{Err: err, Code: code, Try: fmt.Sprintf("muster diff -f %s -g %s, then muster apply: your edit is saved in that file", cmdline.ShellQuote(file), cmdline.ShellQuote(c.Group))}
		}
		if w.dryRun {
			a.Say("Your edit is saved in %s.", file)
		} else if err := os.Remove(file); err != nil {
			return fmt.Errorf("remove the edited file: %w", err)
		}
		if err := printChanges(a, c.Group, resp, display.Resources([]*musterv1.Resource{before.GetResource()}), w.dryRun); err != nil {
			return err
		}
		return w.waitFor(cmd.Context(), c, resp)
	}
	return cmd
}

// editFile opens the resource in the editor. It returns the file with the new text, or "" if the
// text is unchanged.
func editFile(ctx context.Context, a *cmdline.App, group string, r *musterv1.Resource) (string, error) {
	text, err := resource.Encoder{IDs: true}.File([]*musterv1.Resource{r})
	if err != nil {
		return "", err
	}
	text = fmt.Appendf(nil, "# %s of group %s. Muster applies this file when you save it and quit.\n%s", display.TitleOf(r), group, text)
	f, err := os.CreateTemp(a.Env.Getenv("TMPDIR"), "muster-*.yaml")
	if err != nil {
		return "", fmt.Errorf("create a file to edit: %w", err)
	}
	_, err = f.Write(text)
	if err = errors.Join(err, f.Close()); err == nil {
		err = runEditor(ctx, a.Env, f.Name())
	}
	edited, failed := os.ReadFile(f.Name())
	if failed != nil || !bytes.Equal(edited, text) {
		return f.Name(), errors.Join(err, failed)
	}
	if err == nil {
		a.Say("Nothing was changed.")
	}
	return "", errors.Join(err, os.Remove(f.Name()))
}

func runEditor(ctx context.Context, env cmdline.Env, file string) error {
	editor := cmp.Or(env.Getenv("VISUAL"), env.Getenv("EDITOR"), "vi")
	// A shell, as the variable may hold arguments and quotes.
	cmd := exec.CommandContext(ctx, "sh", "-c", editor+` "$1"`, "sh", file)
	cmd.Dir = env.Dir
	cmd.Stdin, cmd.Stdout, cmd.Stderr = env.Stdin, env.Stdout, env.Stderr
	err := cmd.Start()
	if err == nil {
		// Ctrl-C is for the editor, but reaches this process too.
		signal.Ignore(os.Interrupt)
		err = cmd.Wait()
		signal.Reset(os.Interrupt)
	}
	if err != nil {
		return fmt.Errorf("the editor %s failed, nothing was changed: %w", editor, err)
	}
	return nil
}

// applyEdited commits the edited object, unless somebody else has changed it since before.
func applyEdited(ctx context.Context, env cmdline.Env, c *client, file string, before *musterv1.StoredResource, reveal bool, w *writeFlags) (*musterv1.CommitResponse, error) {
	key, title := resource.KeyOf(before.GetResource()), display.TitleOf(before.GetResource())
	reader := newReader(env)
	reader.Lookup = func(keys []resource.Key) ([]*musterv1.Resource, error) { return c.lookUp(ctx, keys) }
	src, err := reader.Read([]string{file})
	if err != nil {
		return nil, err
	}
	if len(src.Resources) != 1 || resource.KeyOf(src.Resources[0]) != key {
		return nil, cmdline.Usagef("the file must declare only %s, with the same id", title)
	}
	now, seen, err := c.listOne(ctx, key, 0, reveal)
	if failure, ok := errors.AsType[*cmdline.Failure](err); ok && status.Code(failure.Err) == codes.NotFound {
		failure.Err = errors.New(display.Resources(src.Resources).In(failure.Error()))
	}
	if err != nil {
		return nil, err
	}
	if at := now[0]; !sameEdition(at, before) {
		return nil, &cmdline.Failure{Code: cmdline.ExitConflict, Err: fmt.Errorf("%s was changed by %s at %s while you edited it; nothing was overwritten", title, cmdline.OrDash(at.GetAuthor()), rev(at.GetRevision()))}
	}
	expected, err := w.base(seen)
	if err != nil {
		return nil, err
	}
	put := &musterv1.Change{Action: &musterv1.Change_Put{Put: src.Resources[0]}}
	req := w.request()
	req.Changes, req.ExpectedRevision = []*musterv1.Change{put}, expected
	return c.Transact(ctx, req, src)
}

// sameEdition reports whether an object is as it was read, apart from the new secrets that the servers have looked up or obtained.
// Revisions alone do not tell: a restore reuses their numbers.
func sameEdition(now, before *musterv1.StoredResource) bool {
	return proto.Equal(now, before) || now.GetAuthor() == failover.ServersAuthor && proto.Equal(now.GetResource(), before.GetResource())
}
