package cli

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/atomicfile"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func debugCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "debug",
		Short: "Collect diagnostics for a maintainer",
		Args:  cmdline.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	bundle := &cobra.Command{
		Use:   "bundle [FILE]",
		Short: "Write the state of the cluster and its data planes to a zip file",
		Long: `Write a zip file with the findings of muster doctor, the status of the servers and data
planes, the list of groups, and each server's metrics, goroutines and heap profile. It contains
no objects, keys, tokens or secrets, but it has names, addresses and the servers' error messages.
Text that could quote a secret is masked: descriptions, labels, rollout plans, the errors of data
planes and compile errors. muster dp status shows those errors.

It works without a quorum. What cannot be collected is listed in missing.txt. Metrics and
profiles need the role admin. FILE defaults to muster-debug-TIME.zip.`,
		Example: "  muster debug bundle\n  muster debug bundle incident.zip",
		Args:    cobra.MaximumNArgs(1),
	}
	bundle.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		name := "muster-debug-" + a.Env.Now().UTC().Format("20060102T150405Z") + ".zip"
		if len(args) > 0 {
			name = args[0]
		}
		if _, err := os.Lstat(a.Env.Path(name)); err == nil {
			return &cmdline.Failure{Err: fmt.Errorf("%s exists", name), Code: cmdline.ExitConflict, Try: "another name"}
		}
		c.preferLed(cmd.Context())
		b, err := c.collectBundle(cmd.Context())
		if err != nil {
			return err
		}
		if err := atomicfile.WriteFunc(a.Env.Path(name), 0o600, b.write); err != nil {
			return fmt.Errorf("write the bundle: %w", err)
		}
		for _, line := range b.missing {
			a.Say("Missing: %s", line)
		}
		a.Say("Wrote %s. It has no secrets, but it names groups, objects, authors and addresses.", name)
		return nil
	})
	cmd.AddCommand(bundle)
	return cmd
}

// debugBundle is the content of a bundle.
type debugBundle struct {
	files   []bundleFile
	missing []string
}

type bundleFile struct {
	name    string
	content []byte
}

// collectBundle fails only if no server responds or the key is refused.
func (c *client) collectBundle(ctx context.Context) (*debugBundle, error) {
	peers, err := c.Cluster.ListPeers(ctx, &musterv1.ListPeersRequest{})
	if err != nil {
		return nil, err
	}
	b, doctor := &debugBundle{}, musterv1.NewDoctorServiceClient(c.Servers)
	version, err := json.MarshalIndent(readBuildVersion(), "", "  ")
	b.add("client.json", version, err)
	b.json("peers.json")(peers, nil)
	b.json("cluster.json")(c.Cluster.GetClusterStatus(ctx, &musterv1.GetClusterStatusRequest{}))
	b.json("doctor.json")(doctor.Diagnose(ctx, &musterv1.DiagnoseRequest{}))
	b.json("groups.json")(masked(c.ListGroups(ctx, &musterv1.ListGroupsRequest{Stale: true})))
	// Only with facets does the list have the relays.
	b.json("data-planes.json")(masked(c.Fleet.ListDataPlanes(ctx, &musterv1.ListDataPlanesRequest{AllGroups: true, Types: true, Facets: true})))
	for _, p := range peers.GetPeers() {
		var info *musterv1.GetDebugInfoResponse
		err = errors.New("the server is unreachable")
		if p.GetReachable() {
			info, err = doctor.GetDebugInfo(ctx, &musterv1.GetDebugInfoRequest{ServerId: p.GetId()})
		}
		b.add("server-"+p.GetId()+"-metrics.txt.gz", info.GetMetrics(), err)
		b.add("server-"+p.GetId()+"-goroutines.txt.gz", info.GetGoroutines(), err)
		b.add("server-"+p.GetId()+"-heap.pb.gz", info.GetHeapProfile(), err)
	}
	if len(b.missing) > 0 {
		b.add("missing.txt", []byte(strings.Join(b.missing, "\n")+"\n"), nil)
	}
	return b, ctx.Err()
}

// shareable reports whether a string field has only names, addresses or text of the servers' own.
func shareable(fd protoreflect.FieldDescriptor) bool {
	switch fd.Name() {
	case "id", "name", "group", "type", "kind", "image_tag", "managed_by", "control_plane_key_prefix", "server", "relay", "address", "hostname",
		"user_agent", "version", "protocol", "type_url", "resource_name", "field", "author", "serving_version", "effect", "warnings":
		return true
	}
	return fd.FullName() == "muster.v1.TurnedAway.reason"
}

// masked hides all text in the result of a call that is not known to be shareable. A data plane's error can quote any
// part of its configuration.
func masked(m proto.Message, err error) (proto.Message, error) {
	if err != nil {
		return nil, err
	}
	return m, protorange.Range(m.ProtoReflect(), func(p protopath.Values) error {
		if parent, ok := p.Index(-1).Value.Interface().(protoreflect.Message); ok {
			for fd := range parent.Range {
				switch {
				case fd.IsMap() && fd.MapValue().Kind() == protoreflect.StringKind, fd.IsList() && fd.Kind() == protoreflect.StringKind && !shareable(fd):
					parent.Clear(fd)
				case fd.Kind() == protoreflect.StringKind && !shareable(fd):
					parent.Set(fd, protoreflect.ValueOfString("***"))
				}
			}
		}
		return nil
	})
}

func (b *debugBundle) add(name string, content []byte, err error) {
	if err != nil {
		b.missing = append(b.missing, name+": "+cmdline.Message(err))
		return
	}
	b.files = append(b.files, bundleFile{name, content})
}

// json returns a function that adds the result of a call.
func (b *debugBundle) json(name string) func(proto.Message, error) {
	return func(m proto.Message, callErr error) {
		if callErr != nil {
			b.add(name, nil, callErr)
			return
		}
		var indented bytes.Buffer
		raw, err := cmdline.MessageJSON(m)
		err = errors.Join(err, json.Indent(&indented, raw, "", "  "))
		b.add(name, indented.Bytes(), err)
	}
}

func (b *debugBundle) write(file *os.File) error {
	archive := zip.NewWriter(file)
	for _, f := range b.files {
		w, err := archive.Create(f.name)
		if err != nil {
			return err
		}
		if _, err := w.Write(f.content); err != nil {
			return err
		}
	}
	return archive.Close()
}
