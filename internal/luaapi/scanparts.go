package luaapi

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/musterhq/muster/internal/lua"
)

// This file finds the code in body_filter whose result depends on how a body is split into parts.

// partUses is what a source does with ngx.arg. A number is the line of the first such use, or 0.
type partUses struct {
	// clears is for an assignment of nil or "" to ngx.arg[1], and writes for any other.
	writes, clears int
	// reads is for ngx.arg[1], and readsLast and ends are for ngx.arg[2].
	reads, readsLast, ends bool
	// holds is set if hold_body_chunk keeps parts back.
	holds bool
}

func scanParts(source string) (u partUses) {
	t := tokens(slices.Collect(lua.Tokens(source)))
	targets := t.targets()
	for i := range t.ngxTable("arg") {
		index, line := t.at(i+1), t[i-1].Line
		at, assigned := targets[i+3]
		switch {
		case !t.is(i, "[") || index.Kind != lua.Number || !t.is(i+2, "]"): // anything may happen to it
			u.writes, u.reads = cmp.Or(u.writes, line), true
		case index.Text == "2":
			u.ends, u.readsLast = u.ends || (assigned && !t.is(at, "false", "nil")), u.readsLast || !assigned
		case !assigned:
			u.reads = true
		case (t.is(at, "nil") || (t.at(at).Kind == lua.String && t[at].Text == "")) && !t.is(at+1, "..", "or", "and"):
			u.clears = cmp.Or(u.clears, line)
		default:
			u.writes = cmp.Or(u.writes, line)
		}
	}
	holders := map[string]bool{} // other names of hold_body_chunk
	for i := range t {
		name, next := t.name(i)
		holds := name == "hold_body_chunk"
		if t.isVariable(i) && holders[t[i].Text] {
			holds, next = true, i+1
		}
		switch {
		case holds && t.is(next, "("):
			passes := t.passesOn(next)
			u.reads, u.holds = u.reads || passes, u.holds || !passes
		case name == "hold_body_chunk":
			if start := t.startOfTarget(next, nil); t.is(start-1, "=") {
				holders[t.at(start-2).Text] = true
			}
		case name == "arg" && t.is(next, "[") && t.is(next+1, "1") && u.writes+u.clears == 0: // the source may have got ngx from another
			if _, assigned := targets[next+3]; assigned {
				u.writes, u.reads = t[i].Line, true
			}
		}
	}
	return u
}

// passesOn reports whether the arguments of hold_body_chunk, which begin at an index, may have it pass the parts on.
func (t tokens) passesOn(i int) bool {
	for i++; t.at(i).Kind == lua.Name || t.is(i, "."); {
		i++
	}
	// What follows max_size bytes passes too.
	for omitted := 0; omitted < 2 && !t.is(i, ")"); omitted, i = omitted+1, i+2 {
		if !t.is(i, ",") || !t.is(i+1, "false", "nil") {
			return true
		}
	}
	return false
}

// ScanParts examines a source with a body_filter, followed by its libraries. It returns a warning if they change parts in a way
// that works only for a whole body. It takes linear time, and runs nothing.
func ScanParts(sources ...Source) (w Warning, found bool) {
	w, at := judgeParts(sources)
	if at > 0 {
		w.Line, w.Message = 0, fmt.Sprintf("in line %d of the library %s, %s", w.Line, sources[at].Name, w.Message)
	}
	return w, at >= 0
}

// judgeParts returns the index of the source that its warning is about, or -1. Code that never reads a part cannot miss text.
// It is still named if it may not replace all parts, or writes its text for each.
func judgeParts(sources []Source) (w Warning, source int) {
	const holdHint = "get the whole body from core.response.hold_body_chunk"
	split := Warning{
		Message: "body_filter rewrites ngx.arg[1] without hold_body_chunk; it gets a body in parts, and misses text that is split between two",
		Hint:    holdHint,
	}
	var all partUses
	source = -1
	for i, s := range sources {
		u := scanParts(s.Text)
		line := cmp.Or(u.writes, u.clears)
		if u.reads && line > 0 { // also beside hold_body_chunk, which another branch may call
			split.Line = line
			return split, i
		}
		if line > 0 && (source < 0 || (all.writes == 0 && u.writes > 0)) {
			split.Line, source = line, i
		}
		all = partUses{
			cmp.Or(all.writes, u.writes), cmp.Or(all.clears, u.clears),
			all.reads || u.reads, all.readsLast || u.readsLast, all.ends || u.ends, all.holds || u.holds,
		}
	}
	w = split
	switch {
	case source < 0:
	case all.reads:
		return w, source
	case all.holds:
	case all.readsLast:
		w.Message = "body_filter replaces only some parts; the last part is empty, and the others have been sent by then"
		w.Hint = "to replace the body, assign ngx.arg[1] and set ngx.arg[2] = true in the first call, or " + holdHint
		return w, source
	case all.writes > 0 && !all.ends && !all.readsLast:
		w.Message = "body_filter assigns ngx.arg[1] without ending the body; it is called at least twice, and sends the text each time"
		w.Hint = "also set ngx.arg[2] = true"
		return w, source
	}
	return Warning{}, -1
}
