package resource

import (
	"encoding/pem"
	"regexp"
	"strings"
)

// pemBlock matches a block of PEM whatever became of its line ends: in a folded text
// they are blanks, in one copied from JSON or an environment variable `\n`.
var pemBlock = regexp.MustCompile(`\s*-----BEGIN ([A-Z0-9 ]+)-----((?:[A-Za-z0-9+/=\s]|\\[nr])*)-----END ([A-Z0-9 ]+)-----(?:\s|\\[nr])*`)

const pemBegin = "-----BEGIN "

// skipsBlocks reports whether a text has blocks that pem.Decode cannot read, which it skips without an error.
func skipsBlocks(text string) bool {
	readable := 0
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		readable++
	}
	return readable < strings.Count(text, pemBegin)
}

// mendPEM returns the text with the line ends that PEM needs, and without byte order marks before its blocks.
// Text that can be read as it is stays as it is.
func mendPEM(text string) string {
	if !strings.Contains(text, pemBegin) {
		return text
	}
	text = strings.ReplaceAll(text, byteOrderMark+pemBegin, pemBegin)
	if !skipsBlocks(text) {
		return text
	}
	return pemBlock.ReplaceAllStringFunc(text, func(block string) string {
		parts := pemBlock.FindStringSubmatch(block)
		body := strings.NewReplacer(`\n`, "", `\r`, "", " ", "", "\t", "", "\n", "", "\r", "").Replace(parts[2])
		var b strings.Builder
		b.WriteString(pemBegin + parts[1] + "-----\n")
		for len(body) > 64 {
			b.WriteString(body[:64] + "\n")
			body = body[64:]
		}
		b.WriteString(body + "\n-----END " + parts[3] + "-----\n")
		return b.String()
	})
}
