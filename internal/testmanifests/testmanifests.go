package testmanifests

import (
	"bytes"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"
	"go.yaml.in/yaml/v3"
)

// placeholder matches what a behaviour case has in place of a port or a certificate, and an escaped dollar sign.
var placeholder = regexp.MustCompile(`\$\$|\$\w+(\([^)]*\))?`)

// Sets returns the objects of convert's golden files and of the behaviour cases, by the name of the archive. root is
// the path of the repository.
func Sets(t testing.TB, root string) map[string][]any {
	t.Helper()
	sets := map[string][]any{}
	for _, dir := range []string{"convert/testdata", "test/e2e/behaviour/testdata"} {
		names, err := filepath.Glob(filepath.Join(root, dir, "*.txtar"))
		if err != nil || len(names) == 0 {
			t.Fatalf("no archives in %s: %v", dir, err)
		}
		for _, name := range names {
			archive, err := txtar.ParseFile(name)
			if err != nil {
				t.Fatal(err)
			}
			for _, f := range archive.Files {
				if objects := objectsIn(f); len(objects) > 0 {
					sets[name] = append(sets[name], objects...)
				}
			}
		}
	}
	return sets
}

func objectsIn(f txtar.File) (objects []any) {
	if f.Name == "config.yaml" {
		f.Data = placeholder.ReplaceAllFunc(f.Data, func(found []byte) []byte {
			if found[1] == '$' {
				return found[1:]
			}
			return []byte("80")
		})
	}
	decoder := yaml.NewDecoder(bytes.NewReader(f.Data))
	for document := map[string]any(nil); decoder.Decode(&document) == nil; document = nil {
		if items, isList := document["items"].([]any); isList {
			objects = append(objects, items...)
		} else if document["apiVersion"] != nil {
			objects = append(objects, document)
		}
	}
	return objects
}
