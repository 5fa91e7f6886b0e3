package protodoc

import (
	"io/fs"
	"regexp"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

var (
	block  = regexp.MustCompile(`^(?:message|service) (\w+) {`)
	member = regexp.MustCompile(`^  (?:rpc (\w+)\(.*|.* (\w+) = \d+;)$`)
)

// Comments returns the lines above messages, services, and their fields and methods, by names such as
// `Route` and `Route.uris`. Without files it reads all.
func Comments(files ...string) map[string][]string {
	if len(files) == 0 {
		files, _ = fs.Glob(musterv1.Sources, "*.proto") // the pattern is valid
	}
	comments := map[string][]string{}
	for _, file := range files {
		source, err := musterv1.Sources.ReadFile(file)
		if err != nil {
			panic(err) // vet:allow it is embedded
		}
		var parent string
		var above []string
		for line := range strings.Lines(string(source)) {
			line = strings.TrimSuffix(line, "\n")
			if comment, ok := strings.CutPrefix(strings.TrimLeft(line, " "), "//"); ok {
				above = append(above, strings.TrimPrefix(comment, " "))
				continue
			}
			if m := block.FindStringSubmatch(line); m != nil {
				parent = m[1]
				comments[parent] = above
			} else if m := member.FindStringSubmatch(line); m != nil {
				comments[parent+"."+m[1]+m[2]] = above
			}
			above = nil
		}
	}
	return comments
}
