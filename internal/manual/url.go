package manual

import (
	"path"
	"regexp"
)

// URL returns the address of a page, given as its path in the repository with an optional anchor. Pass a string
// literal, so that TestLinksResolve checks the page and the anchor.
func URL(page string) string {
	return "https://github.com/musterhq/muster/blob/main/" + page
}

var relativeLink = regexp.MustCompile(`\[([^\]]+)\]\(([\w./-]+\.md(?:#[\w-]+)?)\)`)

// ExpandLinks prepares text of a generated reference page for a terminal: each Markdown link to another page becomes
// "label (URL)".
func ExpandLinks(text string) string {
	return relativeLink.ReplaceAllStringFunc(text, func(link string) string {
		parts := relativeLink.FindStringSubmatch(link)
		return parts[1] + " (" + URL(path.Join("docs/reference", parts[2])) + ")"
	})
}
