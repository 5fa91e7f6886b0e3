package muster_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// maxTaskWords is the length at which a task page has more than one job. It is well above the aim of 1,000
// words, so that nobody packs sentences to stay below it. Examples do not count.
const maxTaskWords = 1500

const upgradePage = "docs/operate/upgrade.md"

var (
	commitHash = regexp.MustCompile(`\b[0-9a-f]{7,10}\b`)
	oldRelease = regexp.MustCompile(`(?i)\b(earlier|older) releases?\b|\b(release|muster|since|before) 0\.\d\b`)
	generated  = regexp.MustCompile(`(?m)^<!-- Generated`)
	// featureLevel also matches a link such as "[level](levels.md) 7", but no level of logging, compression or nesting.
	featureLevel = regexp.MustCompile(`(?i)\bfeature\s+levels?\b|(?:^|[^\w-])levels?(?:\]\([^)]*\))?\s+[1-9]\b|\b(?:group's|newest|lower|higher)\s+level\b|--level\b`)
)

// manualPages returns the text of the README and of the pages under docs/, by file name.
func manualPages(t *testing.T) map[string]string {
	t.Helper()
	pages := map[string]string{}
	for _, pattern := range []string{"README.md", "docs/*.md", "docs/*/*.md"} {
		files, err := filepath.Glob(pattern)
		if err != nil || len(files) == 0 {
			t.Fatalf("%s matches no page: %v", pattern, err)
		}
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			pages[filepath.ToSlash(file)] = string(text)
		}
	}
	return pages
}

// history returns the words of a page that name a commit or an earlier release.
func history(page string) []string {
	hashes := slices.DeleteFunc(commitHash.FindAllString(page, -1), func(word string) bool {
		return !strings.ContainsAny(word, "0123456789") || (!strings.ContainsAny(word, "abcdef") && word != "4413781") || word == "ed25519"
	})
	return append(hashes, oldRelease.FindAllString(page, -1)...)
}

func TestHistory(t *testing.T) {
	for text, want := range map[string]int{
		"Relays of 68ca236 and 4413781":      2,
		"since 0.4, unlike earlier releases": 2,
		"1048576 bytes, a defaced log":       0,
	} {
		if got := history(text); len(got) != want {
			t.Errorf("history(%q) = %q, want %d matches", text, got, want)
		}
	}
}

func TestManual_DescribesOnlyTheNewestRelease(t *testing.T) {
	aboutReleases := []string{upgradePage, "docs/reference/formats.md"}
	for file, page := range manualPages(t) {
		if found := history(page); len(found) > 0 && !slices.Contains(aboutReleases, file) && !generated.MatchString(page) {
			t.Errorf("%s has %q: move what concerns other releases to one of %s", file, found, aboutReleases)
		}
	}
}

func TestFeatureLevel(t *testing.T) {
	for text, want := range map[string]bool{
		"the Feature\nlevel":                     true,
		"needs level\n4":                         true,
		"from [level](levels.md) 5":              true,
		"raise the group's level":                true,
		"pass `--level`":                         true,
		"`--log-level debug`, or the level INFO": false,
		"64 levels of nesting at the top level":  false,
		"comp_level 6, a top-level 5":            false,
	} {
		if got := featureLevel.MatchString(text); got != want {
			t.Errorf("featureLevel matches %q: %v, want %v", text, got, want)
		}
	}
}

func TestManual_NamesFeatureLevelsOnlyForUpgrades(t *testing.T) {
	for file, page := range manualPages(t) {
		if found := featureLevel.FindAllString(page, -1); len(found) > 0 && file != upgradePage {
			t.Errorf("%s has %q: there is one behaviour, and only %s names feature levels", file, found, upgradePage)
		}
	}
}

func TestManual_TaskPagesAreShort(t *testing.T) {
	for file, page := range manualPages(t) {
		task := !slices.Contains([]string{"docs", "docs/reference", "docs/explanation"}, filepath.ToSlash(filepath.Dir(file)))
		if n := len(strings.Fields(codeBlock.ReplaceAllString(page, ""))); task && n > maxTaskWords {
			t.Errorf("%s has %d words: split it, or move rare cases to the reference and mechanisms to a DESIGN.md; do not shorten its sentences", file, n)
		}
	}
}

func TestManual_IndexHasEveryPage(t *testing.T) {
	pages := manualPages(t)
	for file := range pages {
		if name, ok := strings.CutPrefix(file, "docs/"); ok && name != "README.md" && !strings.Contains(pages["docs/README.md"], "]("+name+")") {
			t.Errorf("docs/README.md has no link to %s", name)
		}
	}
}
