package resource

import "bytes"

// valueCounter counts the values of a YAML text without building them. The parser cannot be stopped halfway, and
// takes some 200 bytes for each key and each value. The count is exact for documents that the converter accepts,
// so it refuses none that is within the limit.
type valueCounter struct {
	data []byte
	// at is the offset of the next byte, and line that of its line.
	at, line int
	values   int
	// started says that the document's root is counted.
	started bool
	// indent is the column of the last key or dash outside brackets. A scalar goes on in the lines that are indented more.
	indent int
	// node is the column at which a key would have begun, -1 if nothing follows the last indicator or line break.
	node int
	// brackets are the open lists and objects, and entered says that the current entry of the innermost is counted.
	brackets []byte
	entered  bool
	// explicit says that the entry began with a ?.
	explicit bool
}

// countValues returns the number of values in a text, and the offset at which it stopped: the end, or where
// they exceed a limit.
func countValues(data []byte, limit int) (values, offset int) {
	c := &valueCounter{data: data, indent: -1, node: -1}
	for c.at < len(data) {
		offset = c.at
		c.token()
		if c.values > limit {
			return c.values, offset
		}
	}
	return c.values, len(data)
}

// blank reports whether the byte at an offset ends a word.
func (c *valueCounter) blank(at int) bool {
	return at >= len(c.data) || c.data[at] == ' ' || c.data[at] == '\t' || c.data[at] == '\n'
}

// marker reports whether a line begins or ends a document.
func (c *valueCounter) marker(line int) bool {
	rest := c.data[line:]
	return (bytes.HasPrefix(rest, []byte("---")) || bytes.HasPrefix(rest, []byte("..."))) && c.blank(line+3)
}

// token reads one token, or what separates two.
func (c *valueCounter) token() {
	b, flow := c.data[c.at], len(c.brackets) > 0
	switch {
	case b == '\n':
		c.at++
		c.line = c.at
		if !flow {
			c.node = -1
		}
	case b == ' ' || b == '\t':
		c.at++
	case b == '#' || (b == '%' && c.at == c.line):
		c.at = c.lineEnd(c.at)
	case c.at == c.line && c.marker(c.at):
		c.at, c.indent, c.started = c.at+3, -1, false
	case flow && b == ',':
		c.at, c.entered, c.explicit = c.at+1, false, false
	case flow && (b == ']' || b == '}'):
		c.at, c.brackets, c.entered, c.explicit = c.at+1, c.brackets[:len(c.brackets)-1], true, false
	default:
		c.begin()
		c.content(b, flow)
	}
}

// begin counts the root or the entry between brackets that a token begins.
func (c *valueCounter) begin() {
	if !c.started || (len(c.brackets) > 0 && !c.entered) {
		c.values++
	}
	c.started, c.entered = true, true
	if c.node < 0 {
		c.node = c.at - c.line
	}
}

// content reads an indicator, a property or a scalar that begins with b.
func (c *valueCounter) content(b byte, flow bool) {
	switch {
	case b == '[' || b == '{':
		c.at, c.brackets, c.entered = c.at+1, append(c.brackets, b), false
	case flow && (b == ':' || b == '?'):
		if c.brackets[len(c.brackets)-1] == '[' && (b == '?' || !c.explicit) { // [a: b] holds an object
			c.values++
		}
		c.at, c.explicit = c.at+1, b == '?'
	case (b == '-' || b == '?' || b == ':') && c.blank(c.at+1):
		// The value of a key after ? is counted with the key, because it may be absent.
		if b != ':' || c.node != c.at-c.line {
			c.values++
		}
		c.at, c.indent, c.node = c.at+1, c.node, -1
	case b == '&' || b == '*':
		for c.at++; c.at < len(c.data) && inAnchor(c.data[c.at]); {
			c.at++
		}
	case b == '!':
		for !c.blank(c.at) {
			c.at++
		}
	case b == '"' || b == '\'':
		c.quoted(b)
	case !flow && (b == '|' || b == '>'):
		c.block()
	default:
		c.plain(flow)
	}
}

func inAnchor(b byte) bool {
	return b == '_' || b == '-' || ('0' <= b && b <= '9') || ('a' <= b && b <= 'z') || ('A' <= b && b <= 'Z')
}

// lineEnd returns the offset of the line break that follows an offset.
func (c *valueCounter) lineEnd(at int) int {
	if length := bytes.IndexByte(c.data[at:], '\n'); length >= 0 {
		return at + length
	}
	return len(c.data)
}

// nextLine returns the next line that is not empty, and its indentation. The counter must be at a line break.
func (c *valueCounter) nextLine() (line, indent int) {
	at := c.at
	for ; at < len(c.data) && (c.data[at] == '\n' || c.data[at] == ' '); at++ {
		if c.data[at] == '\n' {
			line = at + 1
		}
	}
	return line, at - line
}

// quoted reads a scalar in quotes. A doubled single quote reads like two scalars, which count as one.
func (c *valueCounter) quoted(quote byte) {
	for c.at++; c.at < len(c.data) && c.data[c.at] != quote; c.at++ {
		if quote == '"' && c.data[c.at] == '\\' {
			c.at++
		}
	}
	c.at++
}

// block reads a scalar after | or >. Its header or its first line says how far its lines are indented.
func (c *valueCounter) block() {
	least := 0
	for ; !c.blank(c.at) && c.data[c.at] != '#'; c.at++ {
		if b := c.data[c.at]; '1' <= b && b <= '9' {
			least = max(c.indent, 0) + int(b-'0')
		}
	}
	for c.at = c.lineEnd(c.at); c.at < len(c.data); {
		line, indent := c.nextLine()
		if least == 0 {
			least = max(indent, c.indent+1, 1)
		}
		if indent < least {
			return
		}
		c.at = c.lineEnd(line)
	}
}

// plain reads a scalar without quotes.
func (c *valueCounter) plain(flow bool) {
	for c.at++; c.at < len(c.data); c.at++ {
		switch c.data[c.at] {
		case ':':
			if c.blank(c.at + 1) {
				return
			}
		case '#':
			if c.blank(c.at - 1) {
				return
			}
		case ',', '?', '[', ']', '{', '}':
			if flow {
				return
			}
		case '\n':
			line, indent := c.nextLine()
			if (!flow && indent <= c.indent) || c.marker(line) {
				return
			}
			c.at, c.line = line+indent-1, line
		}
	}
}
