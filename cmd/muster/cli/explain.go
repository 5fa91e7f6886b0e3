package cli

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/reference"
	"github.com/musterhq/muster/resource"
)

func explainCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "explain [KIND[.FIELD]...]",
		Short: "Explain the fields of the objects in a file",
		Long: `Explain a field of an object: its meaning, type, default and allowed values. Without a
field, describe the object and all its fields; without an object, list the objects. No
server is needed.`,
		Example: `  muster explain
  muster explain route
  muster explain route.timeout
  muster explain service.upstream.checks.active`,
		Args: cobra.MaximumNArgs(1),
		ValidArgsFunction: func(_ *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return readObjects().complete(typed), cobra.ShellCompDirectiveNoSpace | cobra.ShellCompDirectiveNoFileComp
		},
	}
	a.OutputFlag(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		objects := readObjects()
		if len(args) == 0 {
			return a.Print(objects.List, func(t *cmdline.Table) {
				t.Header("OBJECT", "IN A FILE", "MEANING")
				for _, o := range objects.List {
					section := "-"
					if kind, err := resource.ParseKind(o.Path); err == nil {
						section = resource.KindPlural(kind)
					}
					t.Row(o.Path, section, firstSentence(o))
				}
			})
		}
		found, err := objects.find(args[0])
		if err != nil {
			return err
		}
		return a.Print(found, func(t *cmdline.Table) { writeExplained(t, found) })
	}
	return cmd
}

// writeExplained writes the object or field for a terminal.
func writeExplained(t *cmdline.Table, e *reference.Entry) {
	t.Text("%s: %s\n\n%s\n", e.Path, e.Type, plainText(e.Text))
	for _, line := range [][2]string{{"Default", e.Default}, {"Values", e.Values}, {"Also written", strings.Join(e.Also, ", ")}} {
		if line[1] != "" {
			t.Row(line[0]+":", plainText(line[1]))
		}
	}
	if strings.Contains(e.Example, "\n") {
		t.Text("%s\n", e.Example)
	} else if e.Example != "" {
		t.Row("Example:", e.Path[strings.LastIndexByte(e.Path, '.')+1:]+": "+e.Example)
	}
	if len(e.Fields) == 0 {
		return
	}
	t.Header("FIELD", "TYPE", "DEFAULT", "MEANING")
	for _, f := range e.Fields {
		t.Row(f.Name(), f.Type, cmdline.OrDash(plainText(f.Default)), firstSentence(f))
	}
}

func plainText(s string) string { return manual.ExpandLinks(strings.ReplaceAll(s, "`", "")) }

// firstSentence returns the first sentence.
func firstSentence(e *reference.Entry) string {
	first, _, _ := strings.Cut(strings.Join(strings.Fields(plainText(e.Text)), " "), ". ")
	return strings.TrimSuffix(first, ".")
}

// objects finds the reference of an object or field by its path.
type objects struct{ *reference.Objects }

func readObjects() *objects { return &objects{reference.Read()} }

var listIndex = regexp.MustCompile(`\[\d+\]`)

// find returns what stands at a path such as `route.timeout.connect`.
func (o *objects) find(path string) (*reference.Entry, error) {
	// Problems name list items as well: `upstream.nodes[0].port`.
	segments := strings.Split(listIndex.ReplaceAllString(path, ""), ".")
	name := strings.ReplaceAll(strings.ToLower(segments[0]), "-", "_")
	if kind, err := resource.ParseKind(name); err == nil {
		name = resource.KindName(kind)
	}
	found := o.ByName[name]
	if found == nil {
		found = o.ByName[strings.TrimSuffix(name, "s")] // `upstreams`
	}
	if found == nil {
		return nil, unexplained("object", segments[0], o.List, "muster explain")
	}
	at := found.Path
	for _, segment := range segments[1:] {
		fields := o.FieldsOf(found)
		i := slices.IndexFunc(fields, func(f *reference.Entry) bool { return f.Name() == segment || slices.Contains(f.Also, segment) })
		switch {
		case found.Name() == "plugins":
			return nil, &cmdline.UsageError{Err: fmt.Errorf("%s contains plugin configuration", at), Try: "muster plugin show " + segment}
		case len(fields) == 0 && strings.HasPrefix(found.Type, "map of"):
			return nil, &cmdline.UsageError{Err: fmt.Errorf("%s has user-defined keys", at), Try: "muster explain " + at}
		case len(fields) == 0:
			return nil, &cmdline.UsageError{Err: fmt.Errorf("%s has no fields", at), Try: "muster explain " + at}
		case i < 0:
			return nil, unexplained("field", segment, fields, "muster explain "+at)
		}
		found = fields[i]
		at += "." + found.Name()
	}
	whole := *found
	whole.Path, whole.Fields = at, o.FieldsOf(found)
	if held := o.ByName[found.Object]; held != nil && held != found {
		whole.Text += "\n\n" + held.Text
	}
	return &whole, nil
}

// unexplained says that there is no such object or field, and which was probably meant.
func unexplained(what, name string, known []*reference.Entry, try string) error {
	names := &cobra.Command{SuggestionsMinimumDistance: 2}
	for _, k := range known {
		names.AddCommand(&cobra.Command{Use: k.Name(), Run: func(*cobra.Command, []string) {}})
	}
	err := fmt.Errorf("there is no %s %q", what, name)
	if near := names.SuggestionsFor(name); len(near) > 0 {
		err = fmt.Errorf("%w (did you mean %q?)", err, near[0])
	}
	return &cmdline.UsageError{Err: err, Try: try}
}

// complete returns the paths that go on where the typed one ends.
func (o *objects) complete(typed string) []string {
	parent, known := "", o.List
	if i := strings.LastIndexByte(typed, '.'); i >= 0 {
		found, err := o.find(typed[:i])
		if err != nil {
			return nil
		}
		parent, known = typed[:i+1], found.Fields
	}
	var paths []string
	for _, k := range known {
		if path := parent + k.Name(); strings.HasPrefix(path, typed) {
			paths = append(paths, path+"\t"+firstSentence(k))
		}
	}
	return paths
}
