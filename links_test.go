package muster_test

import (
	"bytes"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	codeBlock    = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	codeSpan     = regexp.MustCompile("`[^`\n]*`")
	markdownLink = regexp.MustCompile(`\]\(([^)\s:]+)\)`) // without a colon, so without a scheme
	heading      = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor  = regexp.MustCompile(`[^\pL\pN _-]`)
	docsMention  = regexp.MustCompile(`(?:^|[^\w/]|\.\./|musterhq/muster/blob/main/)(docs/[\w/-]+\.md(?:#[\w-]+)?)`)
	docsPath     = regexp.MustCompile(`(?:[^/]|blob/main/)docs/`)
	pageLiteral  = regexp.MustCompile(`^"(docs/[\w/-]+|CHANGELOG)\.md(#[\w-]+)?"$`)
)

// TestLinksResolve checks the relative links and anchors in Markdown files, and the pages of docs/
// that code, the console, alert rules, scripts and the chart refer to.
func TestLinksResolve(t *testing.T) {
	err := filepath.WalkDir(".", func(file string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && slices.Contains([]string{".git", ".tmp", "bin", "dist", "node_modules", "testdata"}, d.Name()) {
			return fs.SkipDir
		}
		ext := filepath.Ext(file)
		if !d.Type().IsRegular() || !slices.Contains([]string{"", ".md", ".go", ".proto", ".yaml", ".yml", ".json", ".sh", ".service", ".tpl", ".txt", ".ts", ".tsx"}, ext) {
			return nil
		}
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		dir, pattern := ".", docsMention
		if ext == ".md" {
			dir, pattern = filepath.Dir(file), markdownLink
			text = codeSpan.ReplaceAll(codeBlock.ReplaceAll(text, nil), nil)
		} else { // the pattern has no literal prefix, so it is slow on all of the source
			lines := slices.Collect(bytes.Lines(text))
			text = bytes.Join(slices.DeleteFunc(lines, func(line []byte) bool { return !bytes.Contains(line, []byte("docs/")) }), nil)
		}
		for _, m := range pattern.FindAllSubmatch(text, -1) {
			name, anchor, _ := strings.Cut(string(m[1]), "#")
			target := file
			if name != "" {
				target = filepath.Join(dir, name)
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s refers to %s, which does not exist", file, m[1])
			} else if anchor != "" && !slices.Contains(anchors(t, target), anchor) {
				t.Errorf("%s refers to %s, but that page has no such heading", file, m[1])
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestMessagesNamePagesByURL checks that the programs' strings name a page only as the argument of manual.URL, and in
// the form whose target TestLinksResolve checks.
func TestMessagesNamePagesByURL(t *testing.T) {
	err := filepath.WalkDir(".", func(file string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (in(file, ".git", ".tmp", "test", "bench", "internal/manual") || d.Name() == "node_modules") {
			return fs.SkipDir
		}
		if filepath.Ext(file) != ".go" || strings.HasSuffix(file, "_test.go") {
			return nil
		}
		fset := token.NewFileSet()
		source, err := parser.ParseFile(fset, file, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		ast.Inspect(source, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.CallExpr:
				if types.ExprString(n.Fun) != "manual.URL" {
					return true
				}
				if !pageLiteral.MatchString(types.ExprString(n.Args[0])) {
					t.Errorf("%s: manual.URL needs a string literal with a page of docs/", fset.Position(n.Pos()))
				}
				return false
			case *ast.BasicLit:
				if docsPath.MatchString(n.Value) {
					t.Errorf("%s: a string names a path in docs/; use manual.URL", fset.Position(n.Pos()))
				}
			}
			return true
		})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// anchors returns the anchors that GitHub gives the headings of a page.
func anchors(t *testing.T, page string) []string {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, m := range heading.FindAllStringSubmatch(codeBlock.ReplaceAllString(string(text), ""), -1) {
		all = append(all, strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-"))
	}
	return all
}
