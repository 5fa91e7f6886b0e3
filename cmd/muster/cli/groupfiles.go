package cli

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// groupFiles returns the objects that a command's files declare for the group of a client. Groups may share them.
type groupFiles func(context.Context, *client) (*apply.Source, error)

// readForGroups reads the files once, so that every group gets the same version. It also decodes them only once,
// unless they have values or depend on what a group stores.
func (f *fileFlags) readForGroups(a *cmdline.App, groups *groupFlags) (groupFiles, error) {
	reader := f.reader(a)
	texts, err := reader.Files.Load(f.names)
	if err != nil {
		return nil, err
	}
	if groups.valuesFile == "" && !f.skipInvalid {
		probe, asked := reader, false
		probe.Stored = func() []*musterv1.StoredResource { asked = true; return nil }
		probe.Lookup = func([]resource.Key) ([]*musterv1.Resource, error) { asked = true; return nil, errors.ErrUnsupported }
		if src, err := probe.Decode(texts); !asked {
			return func(context.Context, *client) (*apply.Source, error) { return src, nil }, err
		}
	}
	return func(ctx context.Context, c *client) (*apply.Source, error) {
		r := reader
		r.Lookup = func(keys []resource.Key) ([]*musterv1.Resource, error) { return c.lookUp(ctx, keys) }
		r.Stored = sync.OnceValue(func() []*musterv1.StoredResource {
			stored, _, _ := c.Digests(ctx, 0) // without them, the problems in the files are reported
			return stored
		})
		return groups.decode(r, texts, c.Group)
	}, nil
}

// release writes the files to several groups. command.run is set to write with the objects for each group.
func (f *fileFlags) release(ctx context.Context, a *cmdline.App, groups *groupFlags, command groupWrite, write func(context.Context, *client, *writeFlags, *apply.Source) error) error {
	read, err := f.readForGroups(a, groups)
	if err != nil {
		return err
	}
	c, err := connect(a)
	if err != nil {
		return err
	}
	defer c.Close()
	command.run = func(ctx context.Context, c *client, w *writeFlags) error {
		src, err := read(ctx, c)
		if err != nil {
			return err
		}
		return write(ctx, c, w, src)
	}
	return runRelease(ctx, c, groups, command)
}

// decode reads files with the values of a group. It warns of values that no file uses: a default would hide a misspelt name.
func (f *groupFlags) decode(r apply.Reader, texts apply.Texts, group string) (*apply.Source, error) {
	if f.valuesFile == "" {
		return r.Decode(texts)
	}
	lookup, listed := f.values.Of(group, r.Decoder.Env)
	if !listed {
		return nil, &cmdline.UsageError{Err: fmt.Errorf("%s has no values for group %s", f.valuesFile, group), Try: fmt.Sprintf("add them, or `%s: {}` if it needs none", group)}
	}
	used := map[string]bool{}
	r.Decoder.Variables = func(name string) (resource.Variable, bool) {
		used[name] = true
		return lookup(name)
	}
	src, err := r.Decode(texts)
	if invalid, ok := errors.AsType[*apply.InvalidError](err); ok {
		for i, p := range invalid.Problems {
			var name string
			if n, _ := fmt.Sscanf(p.Message, "the environment variable %s is not set", &name); n == 1 {
				invalid.Problems[i].Message, invalid.Problems[i].Hint = fmt.Sprintf("%s has no %s for group %s", f.valuesFile, name, group), "add it there"
			}
		}
	}
	for _, name := range f.values.Names(group) {
		if err == nil && !used[name] {
			src.Warnings = append(src.Warnings, resource.Problem{Warning: true, Message: fmt.Sprintf("no file uses the variable %s of %s", name, f.valuesFile)})
		}
	}
	return src, err
}
