package convert_test

import (
	"bytes"
	"encoding/json"
	"flag"
	"io"
	"maps"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/rogpeppe/go-internal/txtar"
	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/convert"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/resource"
)

var rewrite = flag.Bool("rewrite", false, "rewrite the expectations in testdata")

// lacking is a set of all plugins but some.
type lacking []string

func (l lacking) Check(plugin string, _ resource.Where, _ *structpb.Struct) resource.Problems {
	if slices.Contains(l, plugin) {
		return resource.Problems{{Code: resource.CodeUnsupported, Message: "there is no " + plugin}}
	}
	return nil
}

// envOf returns the variables of a line `env: NAME=VALUE...`, or nil without one.
func envOf(comment string) func(string) (string, bool) {
	_, list, found := strings.Cut(comment, "\nenv:")
	if !found {
		return nil
	}
	list, _, _ = strings.Cut(list, "\n")
	return func(name string) (string, bool) {
		for pair := range strings.FieldsSeq(list) {
			if value, ok := strings.CutPrefix(pair, name+"="); ok {
				return value, true
			}
		}
		return "", false
	}
}

// TestFiles converts the files of each archive. Its comment may say `lacking: PLUGIN...` and `env: NAME=VALUE...`;
// muster.yaml is what comes out, problems what is said of the rest.
func TestFiles(t *testing.T) {
	names, err := filepath.Glob("testdata/*.txtar")
	if err != nil || len(names) == 0 {
		t.Fatalf("no cases: %v", err)
	}
	for _, name := range names {
		t.Run(strings.TrimSuffix(filepath.Base(name), ".txtar"), func(t *testing.T) {
			archive, err := txtar.ParseFile(name)
			if err != nil {
				t.Fatal(err)
			}
			var plugins lacking
			if _, list, found := strings.Cut(string(archive.Comment), "lacking:"); found {
				list, _, _ = strings.Cut(list, "\n")
				plugins = strings.Fields(list)
			}
			var files []convert.File
			kept := &txtar.Archive{Comment: archive.Comment}
			want := map[string]string{}
			for _, f := range archive.Files {
				if f.Name == "muster.yaml" || f.Name == "problems" {
					want[f.Name] = string(f.Data)
					continue
				}
				kept.Files = append(kept.Files, f)
				files = append(files, convert.File{Name: f.Name, Data: f.Data})
			}
			// The cases are files of older Kongs, unless they name 3.14.
			converted, err := convert.Files(files, convert.Options{Plugins: plugins, Env: envOf(string(archive.Comment)), OldKong: !strings.Contains(string(archive.Comment), "Kong 3.14")})
			if err != nil {
				t.Fatal(err)
			}
			out, err := resource.EncodeFile(converted.Resources)
			if err != nil {
				t.Fatal(err)
			}
			if _, problems := resource.DecodeFile("muster.yaml", out); len(problems) > 0 {
				t.Errorf("what comes out cannot be read: %v", problems)
			}
			got := map[string]string{"muster.yaml": string(out)}
			if len(converted.Problems) > 0 {
				got["problems"] = converted.Problems.Error() + "\n"
			}
			if *rewrite {
				for _, part := range []string{"muster.yaml", "problems"} {
					if got[part] != "" {
						kept.Files = append(kept.Files, txtar.File{Name: part, Data: []byte(got[part])})
					}
				}
				if err := os.WriteFile(name, txtar.Format(kept), 0o644); err != nil {
					t.Fatal(err)
				}
				return
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("(-want +got)\n%s", diff)
			}
		})
	}
}

// TestFiles_OddShapes puts a value of another type in every place of the cases' files, one at a
// time: whatever stands there is reported, or passed over.
func TestFiles_OddShapes(t *testing.T) {
	testmode.SkipIfShort(t)
	odds := []any{nil, "x", -1.5, []any{nil}, []any{map[string]any{}}, map[string]any{"x": "y"}, true}
	names, _ := filepath.Glob("testdata/*.txtar")
	for _, name := range names {
		archive, err := txtar.ParseFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range archive.Files {
			if f.Name == "muster.yaml" || f.Name == "problems" {
				continue
			}
			var documents []any
			decoder := yaml.NewDecoder(bytes.NewReader(f.Data))
			for {
				var document any
				if err := decoder.Decode(&document); err == io.EOF {
					break
				} else if err != nil {
					t.Fatal(err)
				}
				documents = append(documents, document)
			}
			places := 0
			check := func(odd any) {
				files := make([]convert.File, len(documents))
				for i, d := range documents {
					data, err := json.Marshal(d)
					if err != nil {
						t.Fatal(err)
					}
					files[i] = convert.File{Name: f.Name, Data: data}
				}
				defer func() {
					if r := recover(); r != nil {
						t.Errorf("%s: place %d with %v: %v\n%s", name, places, odd, r, debug.Stack())
					}
				}()
				converted, err := convert.Files(files, convert.Options{Plugins: lacking{}})
				if err != nil {
					t.Error(err)
				} else if _, err := resource.EncodeFile(converted.Resources); err != nil {
					t.Error(err)
				}
			}
			for i := range documents {
				vary(documents[i], func(set func(any), was any) {
					odd := odds[places%len(odds)]
					places++
					set(odd)
					check(odd)
					set(was)
				})
			}
		}
	}
}

// vary visits every value in another, with a way to replace it.
func vary(v any, visit func(set func(any), was any)) {
	switch v := v.(type) {
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			was := v[key]
			visit(func(odd any) { v[key] = odd }, was)
			vary(was, visit)
		}
	case []any:
		for i, was := range v {
			visit(func(odd any) { v[i] = odd }, was)
			vary(was, visit)
		}
	}
}
