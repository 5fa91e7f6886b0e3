package level

import (
	"cmp"
	"embed"
	"regexp"
	"strings"
	"sync"
)

//go:embed *.txt
var files embed.FS

// tables holds what each released level knows. It is immutable.
var tables = sync.OnceValue(func() map[Level]*node {
	read := func(l Level) *node {
		text, _ := files.ReadFile(l.String() + ".txt") // without its file a level lacks everything, and tests fail
		return parse(string(text))
	}
	// Level 1 refuses unknown plugin fields; later levels ignore them with a warning.
	all, newest := map[Level]*node{First: read(First)}, read(Newest)
	for l := Oldest; l < Newest; l++ {
		all[l] = read(l).tolerant(newest)
	}
	return all
})

// node is a scope or a field in a table. A node without children allows any content.
type node struct {
	children map[string]*node
	// pattern restricts the scalar values at and below the node; negated inverts it.
	pattern *regexp.Regexp
	negated bool
	// absent marks a field that only a later level has.
	absent bool
}

// parse reads a table. Each line has a scope and its fields, separated by spaces.
//
// A scope is a protobuf message (`Route`), a plugin with the kinds that may have it
// (`cors@route,service`), or `_meta`, which is common to all plugins. A field is a dotted path in which
// `*` is any key and lists are transparent. `field=PATTERN` allows only values that match the whole
// regular expression, and `field!=PATTERN` only the others.
func parse(text string) *node {
	root := &node{}
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) == 0 || words[0] == "#" {
			continue
		}
		name, kinds, isPlugin := strings.Cut(words[0], "@")
		for kind := range strings.SplitSeq(kinds, ",") {
			scope := name
			if isPlugin {
				scope += "@" + kind
			}
			n := root.add(scope)
			for _, field := range words[1:] {
				n.addField(field)
			}
		}
	}
	return root
}

func (n *node) addField(field string) {
	path, pattern, restricted := strings.Cut(field, "=")
	path, negated := strings.CutSuffix(path, "!")
	for name := range strings.SplitSeq(path, ".") {
		n = n.add(name)
	}
	if restricted {
		n.pattern, n.negated = regexp.MustCompile(`(?s)^(?:`+pattern+`)$`), negated
	}
}

func (n *node) add(name string) *node {
	if n.children == nil {
		n.children = map[string]*node{}
	}
	if n.children[name] == nil {
		n.children[name] = &node{}
	}
	return n.children[name]
}

// tolerant makes the table lack only what a later one adds, and returns it. What neither has is not a
// matter of levels: validation refuses it, or warns that it has no effect.
func (n *node) tolerant(later *node) *node {
	if n.pattern != nil && later.pattern != nil && n.pattern.String() == later.pattern.String() {
		n.pattern = nil
	}
	if n.children == nil {
		return n
	}
	for name, added := range later.children {
		if had := n.children[name]; had != nil {
			had.tolerant(added)
		} else {
			n.add(name).absent = true
		}
	}
	n.add("*")
	return n
}

// child returns the node of a field, or nil if the level lacks it. n may be nil.
func (n *node) child(name string) *node {
	if n == nil {
		return nil
	}
	if c := cmp.Or(n.children[name], n.children["*"]); c != nil && !c.absent {
		return c
	}
	return nil
}

func (n *node) allows(value string) bool {
	return n.pattern == nil || n.pattern.MatchString(value) != n.negated
}
