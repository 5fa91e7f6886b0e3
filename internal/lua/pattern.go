package lua

import "strings"

const (
	maxCaptures = 32

	// The lengths of captures that have no text.
	openCapture     = -1
	positionCapture = -2

	noMatch = -1
)

// matcher matches a Lua pattern by backtracking. Like Lua, it finds a fault in a pattern only on reaching it.
type matcher struct {
	state            *State
	subject, pattern string
	anchored         bool
	start, end       int // of the last match
	depth            int // of the recursion, which counts as nested calls
	count            int
	captures         [maxCaptures]struct{ start, length int }
}

// newMatcher returns a matcher. anchors says whether a leading ^ is an anchor.
func (s *State) newMatcher(subject, pattern string, anchors bool) matcher {
	s.Step(4 + len(pattern)/bytesPerStep)
	pattern, _, _ = strings.Cut(pattern, "\x00") // a pattern ends there, as in LuaJIT
	anchored := anchors && strings.HasPrefix(pattern, "^")
	if anchored {
		pattern = pattern[1:]
	}
	return matcher{state: s, subject: subject, pattern: pattern, anchored: anchored, depth: len(s.callers)}
}

// search finds the first match that begins at from or later.
func (m *matcher) search(from int) bool {
	for m.start = from; m.start <= len(m.subject); m.start++ {
		m.count = 0
		if m.end = m.matchHere(m.start, 0); m.end != noMatch {
			return true
		}
		if m.anchored {
			break
		}
	}
	return false
}

// capture returns capture i. In a pattern without any, the first is the whole match.
func (m *matcher) capture(i int) Value {
	m.state.Step(2)
	if i >= m.count {
		if i > 0 {
			m.state.Raise("invalid capture index")
		}
		return m.subject[m.start:m.end]
	}
	c := m.captures[i]
	switch c.length {
	case openCapture:
		m.state.Raise("unfinished capture")
	case positionCapture:
		return number(c.start + 1)
	}
	return m.subject[c.start : c.start+c.length]
}

// pushCaptures pushes and returns the captures. orWhole puts the whole match in the place of none.
func (m *matcher) pushCaptures(orWhole bool) []Value {
	s, base := m.state, m.state.top
	for i := 0; i < m.count || (i == 0 && orWhole); i++ {
		s.push(m.capture(i))
	}
	return s.stack[base:s.top]
}

// at returns the pattern's byte at p, or 0 after the end.
func (m *matcher) at(p int) byte {
	if p < len(m.pattern) {
		return m.pattern[p]
	}
	return 0
}

// match is matchHere, one level deeper.
func (m *matcher) match(i, p int) int {
	if m.depth++; m.depth > maxCalls {
		m.state.Abort(ErrDepth)
	}
	end := m.matchHere(i, p)
	m.depth--
	return end
}

// matchHere matches the pattern from p on with the subject from i on, and returns the end of the match.
func (m *matcher) matchHere(i, p int) int {
	for i != noMatch {
		m.state.Step(1)
		switch c, next := m.at(p), m.at(p+1); {
		case c == 0:
			return i
		case c == '(' && next == ')':
			return m.beginCapture(i, p+2, positionCapture)
		case c == '(':
			return m.beginCapture(i, p+1, openCapture)
		case c == ')':
			return m.endCapture(i, p+1)
		case c == '$' && next == 0:
			if i < len(m.subject) {
				return noMatch
			}
			return i
		case c == '%' && next == 'b':
			i, p = m.balanced(i, m.at(p+2), m.at(p+3)), p+4
		case c == '%' && next == 'f':
			i, p = m.frontier(i, p+2)
		case c == '%' && isDigit(next):
			i, p = m.backReference(i, int(next)-'1'), p+2
		default:
			end := m.itemEnd(p)
			item := m.pattern[p:end]
			switch m.at(end) {
			case '*':
				return m.longest(i, 0, item, end+1)
			case '+':
				return m.longest(i, 1, item, end+1)
			case '-':
				return m.shortest(i, item, end+1)
			case '?':
				if m.single(i, item) {
					if result := m.match(i+1, end+1); result != noMatch {
						return result
					}
				}
				p = end + 1
			default:
				if !m.single(i, item) {
					return noMatch
				}
				i, p = i+1, end
			}
		}
	}
	return noMatch
}

func (m *matcher) longest(i, least int, item string, rest int) int {
	n := 0
	for ; m.single(i+n, item); n++ {
		m.state.Step(1)
	}
	for ; n >= least; n-- {
		if end := m.match(i+n, rest); end != noMatch {
			return end
		}
	}
	return noMatch
}

func (m *matcher) shortest(i int, item string, rest int) int {
	for ; ; i++ {
		if end := m.match(i, rest); end != noMatch || !m.single(i, item) {
			return end
		}
	}
}

func (m *matcher) beginCapture(i, p, length int) int {
	if m.count == maxCaptures {
		m.state.Raise("too many captures")
	}
	m.captures[m.count].start, m.captures[m.count].length = i, length
	m.count++
	end := m.match(i, p)
	if end == noMatch {
		m.count--
	}
	return end
}

func (m *matcher) endCapture(i, p int) int {
	for n := m.count - 1; n >= 0; n-- {
		if c := &m.captures[n]; c.length == openCapture {
			c.length = i - c.start
			end := m.match(i, p)
			if end == noMatch {
				c.length = openCapture
			}
			return end
		}
	}
	m.state.Raise("invalid pattern capture")
	return noMatch
}

func (m *matcher) backReference(i, n int) int {
	if n < 0 || n >= m.count || m.captures[n].length == openCapture {
		m.state.Raise("invalid capture index")
	}
	c := m.captures[n]
	m.state.Step(c.length / bytesPerStep)
	if c.length == positionCapture || !strings.HasPrefix(m.subject[i:], m.subject[c.start:c.start+c.length]) {
		return noMatch
	}
	return i + c.length
}

func (m *matcher) balanced(i int, opening, closing byte) int {
	if opening == 0 || closing == 0 {
		m.state.Raise("unbalanced pattern")
	}
	if i >= len(m.subject) || m.subject[i] != opening {
		return noMatch
	}
	for open := 1; i+1 < len(m.subject); i++ {
		m.state.Step(1)
		if c := m.subject[i+1]; c == closing {
			if open--; open == 0 {
				return i + 2
			}
		} else if c == opening {
			open++
		}
	}
	return noMatch
}

// frontier matches the set of %f at p. It returns i or noMatch, and the end of the set.
func (m *matcher) frontier(i, p int) (int, int) {
	if m.at(p) != '[' {
		m.state.Raise("missing '[' after '%%f' in pattern")
	}
	end := m.itemEnd(p)
	var before, after byte
	if i > 0 {
		before = m.subject[i-1]
	}
	if i < len(m.subject) {
		after = m.subject[i]
	}
	if set := m.pattern[p:end]; m.inSet(before, set) || !m.inSet(after, set) {
		return noMatch, end
	}
	return i, end
}

// itemEnd returns the end of the character, class or set at p.
func (m *matcher) itemEnd(p int) int {
	switch m.pattern[p] {
	case '%':
		if m.at(p+1) == 0 {
			m.state.Raise("malformed pattern (ends with '%%')")
		}
		return p + 2
	case '[':
		end := p + 1
		if m.at(end) == '^' {
			end++
		}
		for first := end; end < len(m.pattern) && (end == first || m.pattern[end] != ']'); end++ {
			if m.pattern[end] == '%' {
				end++
			}
		}
		m.state.Step((end - p) / 8)
		if end >= len(m.pattern) {
			m.state.Raise("malformed pattern (missing ']')")
		}
		return end + 1
	}
	return p + 1
}

// single reports whether the subject has a byte at i that matches an item.
func (m *matcher) single(i int, item string) bool {
	if i >= len(m.subject) {
		return false
	}
	switch c := m.subject[i]; item[0] {
	case '.':
		return true
	case '%':
		return inClass(c, item[1])
	case '[':
		return m.inSet(c, item)
	default:
		return item[0] == c
	}
}

// inSet reports whether c is in a set, which includes its brackets.
func (m *matcher) inSet(c byte, set string) bool {
	m.state.Step(len(set) / 8)
	p, last, wanted := 1, len(set)-1, true
	if set[p] == '^' {
		p, wanted = 2, false
	}
	for ; p < last; p++ {
		found := set[p] == c
		if set[p] == '%' {
			p++
			found = inClass(c, set[p])
		} else if set[p+1] == '-' && p+2 < last {
			found = set[p] <= c && c <= set[p+2]
			p += 2
		}
		if found {
			return wanted
		}
	}
	return !wanted
}

func inClass(c, class byte) bool {
	var found bool
	switch class | 0x20 {
	case 'a':
		found = isLetter(c)
	case 'c':
		found = c < ' ' || c == 0x7f
	case 'd':
		found = isDigit(c)
	case 'g':
		found = '!' <= c && c <= '~'
	case 'l':
		found = 'a' <= c && c <= 'z'
	case 'p':
		found = '!' <= c && c <= '~' && !isLetter(c) && !isDigit(c)
	case 's':
		found = isSpace(c)
	case 'u':
		found = 'A' <= c && c <= 'Z'
	case 'w':
		found = isLetter(c) || isDigit(c)
	case 'x':
		found = isHex(c)
	case 'z':
		found = c == 0
	default:
		return c == class
	}
	return found == (class >= 'a')
}
