package cli

import (
	"context"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// scope is the part of a group that sync compares with files. Other objects belong to
// other teams: sync neither changes nor deletes them.
type scope struct {
	selector, kindNames []string

	labels map[string]string
	kinds  []musterv1.Kind // none: all
}

func (s *scope) add(cmd *cobra.Command) {
	cmd.Flags().StringSliceVar(&s.selector, "selector", nil, "sync only objects with these labels, such as team=a; the files' objects get them")
	cmd.Flags().StringSliceVar(&s.kindNames, "kind", nil, "sync only these kinds, such as routes,services")
}

// restrict limits the files to the scope, and src.deletions to the group's objects in it.
func (s *scope) restrict(ctx context.Context, c *client, src *source) error {
	if len(s.selector)+len(s.kindNames) == 0 {
		return nil
	}
	for _, pair := range s.selector {
		src.options = append(src.options, "--selector "+shellQuote(pair))
	}
	for _, name := range s.kindNames {
		src.options = append(src.options, "--kind "+name)
	}
	src.resources = slices.DeleteFunc(src.resources, func(r *musterv1.Resource) bool { return !s.hasKind(r) })
	for _, r := range src.resources {
		if err := s.label(r); err != nil {
			return err
		}
	}
	stored, revision, err := c.list(ctx, 0, false)
	if err != nil {
		return err
	}
	src.revision = revision // somebody else's newer object would look like one to delete
	src.foreign = map[resource.Key]bool{}
	for _, sr := range stored {
		if r := sr.GetResource(); !s.covers(r) {
			src.foreign[resource.KeyOf(r)] = true
		}
	}
	for _, r := range src.resources {
		if key := resource.KeyOf(r); src.foreign[key] {
			return usagef("%s exists without the labels of --selector: it has another owner; use a different id or name", key)
		}
	}
	gone := map[resource.Key]bool{}
	for _, del := range src.deletions(stored) {
		gone[changeKey(del)] = true
	}
	for _, sr := range stored {
		for _, ref := range resource.References(sr.GetResource()) {
			if key := resource.KeyOf(sr.GetResource()); src.foreign[key] && gone[ref.To] {
				return usagef("%s is not in the files, but %s needs it, which --selector and --kind exclude", ref.To, key)
			}
		}
	}
	return nil
}

func (s *scope) parse() error {
	var err error
	if s.labels, err = labelsOf(s.selector); err != nil {
		return err
	}
	for _, name := range s.kindNames {
		kind, err := resource.ParseKind(name)
		if err != nil {
			return usagef("%v", err)
		}
		s.kinds = append(s.kinds, kind)
	}
	return nil
}

func (s *scope) hasKind(r *musterv1.Resource) bool {
	return len(s.kinds) == 0 || slices.Contains(s.kinds, resource.KeyOf(r).Kind)
}

func (s *scope) covers(r *musterv1.Resource) bool {
	object, field := labelsField(r)
	for name, value := range s.labels {
		if field == nil || object.Get(field).Map().Get(protoreflect.ValueOfString(name).MapKey()).String() != value {
			return false
		}
	}
	return s.hasKind(r)
}

// label gives an object the labels of the scope.
func (s *scope) label(r *musterv1.Resource) error {
	object, field := labelsField(r)
	for name, value := range s.labels {
		if field == nil {
			return usagef("%s has no labels: sync it without --selector", resource.KeyOf(r))
		}
		labels, key := object.Mutable(field).Map(), protoreflect.ValueOfString(name).MapKey()
		if labels.Has(key) && labels.Get(key).String() != value {
			return usagef("%s has the label %s=%s, but --selector requires %s", resource.KeyOf(r), name, labels.Get(key), value)
		}
		labels.Set(key, protoreflect.ValueOfString(value))
	}
	return nil
}

// labelsField returns the object in a resource and its field for labels, nil if it has none.
func labelsField(r *musterv1.Resource) (object protoreflect.Message, field protoreflect.FieldDescriptor) {
	r.ProtoReflect().Range(func(_ protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		object = v.Message()
		field = object.Descriptor().Fields().ByName("labels")
		return false
	})
	return object, field
}
