package plugin

import (
	"regexp"
	"strings"
	"testing"
)

func TestRegex_NewPrefix(t *testing.T) {
	for r, want := range map[Regex]string{
		{`^/api/(.*)`, "/$1"}:        "/v1/",
		{`^/api/v1/(.*)$`, "/x${1}"}: "/x",
		{`/api`, "/b"}:               "/b/v1/",
		{`^/api/v1/(.*)`, "$1"}:      "", // the path could become empty
		{`^/api/(.*)`, "/$1/x"}:      "",
		{`^/api/(.*?)`, "/$1"}:       "",
		{`^/api/(.+)`, "/$1"}:        "",
		{`^/api/v1/a(.*)`, "/$1"}:    "",
		{`^/api$`, "/"}:              "",
	} {
		if got := r.NewPrefix("/api/v1/"); got != want {
			t.Errorf("%v: got %q, want %q", r, got, want)
		}
	}
}

func TestRegex_InPlaceOf(t *testing.T) {
	for r, want := range map[Regex]string{
		{`^/api/?`, "/"}:             "/",
		{`^/api(/|$)(.*)$`, "/b/$2"}: "/b/",
		{`^/(api|a)/(.*)`, "/$1/$2"}: "/api/",
		{`^/other`, "/b"}:            "",
		{`^/api/a?`, "/"}:            "", // the rest decides what is replaced
		{`^/api/+`, "/"}:             "",
		{`^/api/\b`, "/"}:            "",
		{`^/api/([^/]+)`, "/$1"}:     "",
		{`^/api/(.*)\.json`, "/$1"}:  "",
		{`^/api/(.*)`, "/$1/x"}:      "",
		{`^/api/(.*)`, "/$1/$1"}:     "",
		{`/?x`, "/"}:                 "",
	} {
		if got := r.InPlaceOf("/api/"); got != want {
			t.Errorf("%v: got %q, want %q", r, got, want)
		}
	}
}

// Data planes replace every match of an expression, and APISIX the first.
func TestRegex_CheaperFormsGiveTheSamePath(t *testing.T) {
	groups := regexp.MustCompile(`\\(\d)`)
	prefixes := 0
	for _, pattern := range product([]string{"", "^", "(?i)^", "(?m)^", "^x|"}, []string{"", "/", "/a", "/a/", "/a?", "a", "/a/a"}, []string{"", "(.*)", "(.*?)", "(.+)", "([^/]*)", "(a)(.*)", ".*"}, []string{"", "$", "/"}) {
		for _, text := range []string{"", "/b", "$1", "/$1", "/b$1/", "/$0", "/$1$1"} {
			r := Regex{pattern, text}
			if r.check("", 0) != nil {
				continue
			}
			regex, replacement := r.Shortest()
			re, prefix := regexp.MustCompile(regex), r.NewPrefix("/a/")
			for _, path := range []string{"/a/", "/a/a/a", "/a/b/", "/b/a/x", "/A/"} {
				want, _ := r.replace(path)
				if got := re.ReplaceAllString(path, groups.ReplaceAllString(replacement, "$${$1}")); got != want {
					t.Errorf("%v on %s: the expression gives %q, want %q", r, path, got, want)
				}
				if rest, below := strings.CutPrefix(path, "/a/"); below && prefix != "" {
					prefixes++
					if prefix+rest != want {
						t.Errorf("%v on %s: the prefix gives %q, want %q", r, path, prefix+rest, want)
					}
				}
			}
		}
	}
	if prefixes == 0 {
		t.Error("no pair became a prefix")
	}
}

// product returns each concatenation of one text from every list.
func product(lists ...[]string) []string {
	all := []string{""}
	for _, list := range lists {
		var longer []string
		for _, start := range all {
			for _, text := range list {
				longer = append(longer, start+text)
			}
		}
		all = longer
	}
	return all
}
