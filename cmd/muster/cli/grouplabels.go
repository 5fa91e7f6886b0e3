package cli

import (
	"context"
	"maps"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// labelAttempts bounds the updates of labels that other changes of the group overtake.
const labelAttempts = 50

// labelEdits are the flags that change single labels of a group.
type labelEdits struct {
	addPairs, removeKeys []string
	added                map[string]string
}

func (e *labelEdits) add(cmd *cobra.Command) {
	cmd.Flags().Lookup("label").Usage = "replace all labels with these, each key=value; may be repeated"
	cmd.Flags().StringSliceVar(&e.addPairs, "add-label", nil, "set the label key=value, and keep the others; may be repeated")
	cmd.Flags().StringSliceVar(&e.removeKeys, "remove-label", nil, "remove the label with this key, and keep the others; may be repeated")
}

// read checks the flags, and reports whether any was given.
func (e *labelEdits) read(cmd *cobra.Command) (given bool, err error) {
	if e.added, err = parseLabels(e.addPairs); err != nil {
		return false, err
	}
	for _, key := range e.removeKeys {
		if _, both := e.added[key]; both || key == "" || strings.Contains(key, "=") {
			return false, cmdline.Usagef("--remove-label %q must be only the key of a label, and not one of --add-label", key)
		}
	}
	given = len(e.addPairs)+len(e.removeKeys) > 0
	if given && cmd.Flags().Changed("label") {
		return false, cmdline.Usagef("--label replaces all labels, so it cannot be combined with --add-label or --remove-label")
	}
	return given, nil
}

// update sends a request with the edited labels of a group, and returns the group that it replaced. If the group has changed since it
// was read, it starts again, so that no concurrent change of a label is lost.
func (e *labelEdits) update(ctx context.Context, c *client, stored *musterv1.Group, req *musterv1.UpdateGroupRequest) (*musterv1.Group, *musterv1.UpdateGroupResponse, error) {
	for _, key := range e.removeKeys {
		if _, has := stored.GetLabels()[key]; !has {
			c.App.Say("warning: group %s has no label %s", stored.GetId(), key)
		}
	}
	for attempt := 1; ; attempt++ {
		labels := map[string]string{}
		maps.Copy(labels, stored.GetLabels())
		maps.Copy(labels, e.added)
		for _, key := range e.removeKeys {
			delete(labels, key)
		}
		req.Group.Labels, req.ExpectedUpdatedAt = labels, stored.GetUpdatedAt()
		resp, err := c.UpdateGroup(ctx, req)
		if status.Code(err) != codes.Aborted || attempt == labelAttempts {
			return stored, resp, err
		}
		got, err := c.GetGroup(ctx, &musterv1.GetGroupRequest{Group: stored.GetId()})
		if err != nil {
			return nil, nil, err
		}
		stored = got.GetGroup()
	}
}
