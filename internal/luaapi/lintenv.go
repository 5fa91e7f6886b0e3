package luaapi

import (
	"cmp"
	"fmt"
	"slices"
)

// This file follows the result of os.getenv for a name that env lacks. It is nil, and so equals a header that a request lacks.

// UnsetComparison is a comparison of a variable value with the result of os.getenv for a name that env lacks.
type UnsetComparison struct {
	Variable string
	// Reader is the [Source.Name] of the code that calls os.getenv, and Comparer that of the code with the comparison.
	Reader, Comparer string
}

// unsetRead is a call of os.getenv.
type unsetRead struct {
	source, variable string
	line             int
	// all stands for all calls of the source with that name.
	all *node
}

// comparison is one side of == or ~=.
type comparison struct {
	source string
	line   int
	of     *node
	with   value
}

func (l *linter) getenv(line int, name value) value {
	switch {
	case name.isNil:
		return value{}
	case name.text == "":
		l.computedReads = append(l.computedReads, computedRead{line, name.node})
		return value{}
	case slices.Contains(l.source.Env, name.text):
		return value{present: true}
	}
	l.warn(line, unsetMessage(name.text, l.source.Name, ""), unsetHint(name.text, l.source.Name))
	return value{node: &node{read: &unsetRead{l.source.Name, name.text, line, nodeIn(l.unset, name.text)}}}
}

// computedRead is a call of os.getenv whose argument is not a constant.
type computedRead struct {
	line int
	name *node
}

// checkComputedReads warns of the constants that reach such a call, as through a function's parameter. It refuses nothing, because
// it cannot tell which caller gets which result.
func (l *linter) checkComputedReads() {
	seen := map[*node]bool{}
	for _, read := range l.computedReads {
		if len(l.source.Env) == 0 {
			l.warn(read.line, "os.getenv is always nil, because the code has no env", unsetHint("the name", l.source.Name))
			continue
		}
		for _, n := range origins(read.name, seen) {
			if name := n.held.text; name != "" && !slices.Contains(l.source.Env, name) {
				l.warn(read.line, unsetMessage(name, l.source.Name, ""), unsetHint(name, l.source.Name))
			}
		}
	}
}

// unsetMessage is about a call in the source reader. where says where that is, if the warning has another line.
func unsetMessage(variable, reader, where string) string {
	why := "the env of " + reader + " lacks that name"
	if reader == "" {
		why = "an inline function has no env"
	}
	return fmt.Sprintf("os.getenv(%q)%s is always nil, because %s", variable, where, why)
}

func unsetHint(variable, reader string) string {
	if reader == "" {
		return "move the code into a custom plugin, and add " + variable + " to its env"
	}
	return "add " + variable + " to the env of " + reader
}

// test notes that code checks a value for nil.
func (l *linter) test(v value) {
	l.tested = append(l.tested, v.node, v.operands)
	if v.node != nil && v.node.read != nil {
		l.tested = append(l.tested, v.node.read.all)
	}
}

func (l *linter) compare(line int, v, with value) {
	if with.isNil && with.node == nil {
		l.test(v)
		return
	}
	with.constant = with.constant || with.path == "ngx.null"
	if with.constant { // as in `(a or "") == ""`
		l.tested = append(l.tested, v.operands)
	}
	l.comparisons = append(l.comparisons, comparison{l.source.Name, line, v.node, with})
}

// origins returns the nodes from which a value can come, including the first, except for seen ones. It adds them to seen.
func origins(first *node, seen map[*node]bool) (found []*node) {
	for pending := []*node{first}; len(pending) > 0; pending = pending[1:] {
		if n := pending[0]; n != nil && !seen[n] {
			seen[n], found, pending = true, append(found, n), append(pending, n.from...)
		}
	}
	return found
}

// unsetComparisons returns a warning for each call of os.getenv whose nil is compared with a variable value, and is checked
// nowhere. It leaves out those that concern only one library.
func (l *linter) unsetComparisons() (warnings []Warning) {
	seen, own := map[*node]bool{}, l.source.Name
	for _, n := range l.tested {
		origins(n, seen)
	}
	for _, ofOwn := range []bool{true, false} {
		for _, c := range l.comparisons {
			if (c.source == own) != ofOwn || (c.with.constant && (c.with.node == nil || c.with.node.assignments == 1)) {
				continue
			}
			for _, n := range origins(c.of, seen) {
				if r := n.read; r != nil && !seen[r.all] && (ofOwn || r.source != c.source) {
					warnings = append(warnings, unsetWarning(own, r, c))
				}
			}
		}
	}
	slices.SortStableFunc(warnings, func(a, b Warning) int { return cmp.Compare(a.Line, b.Line) })
	return warnings[:min(len(warnings), maxWarnings)]
}

// unsetWarning is at the line of the comparison, or else of the call, if the source own has one of them.
func unsetWarning(own string, r *unsetRead, c comparison) Warning {
	w := Warning{
		Hint:  unsetHint(r.variable, r.source) + ", or check the result for nil",
		Unset: &UnsetComparison{Variable: r.variable, Reader: r.source, Comparer: c.source},
	}
	call, comparer := fmt.Sprintf(" in line %d", r.line), fmt.Sprintf("the comparison in line %d of %s", c.line, c.source)
	if r.source != own {
		call += " of " + r.source
	} else {
		w.Line = r.line
	}
	if c.source == own {
		w.Line, comparer = c.line, "this comparison"
	}
	if r.source == own && w.Line == r.line {
		call = ""
	}
	w.Message = unsetMessage(r.variable, r.source, call) + ", so " + comparer + " may take a missing value for a match"
	return w
}
