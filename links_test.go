package muster_test

import (
	"bytes"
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
	docsMention  = regexp.MustCompile(`(?:^|[^\w/]|\.\./)(docs/[\w/-]+\.md(?:#[\w-]+)?)`)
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
