package resource

import "fmt"

// What YAML's aliases and merges may repeat. It takes the same memory as what is written out, so it grows with the text.
const (
	// valueRepeats values for each character let every route of a file, however terse, share a block of a hundred values.
	valueRepeats = 4
	// From baseSize characters on, a text may repeat at least baseRepeats values: a few routes may share a long list.
	baseSize, baseRepeats = 4 << 10, 1 << 18
	// textRepeats is the bytes of strings and keys for each character.
	textRepeats = 1 << 10
)

// repeatLimit bounds what the aliases of one text repeat.
type repeatLimit struct {
	// characters and written are the text's size and its values.
	characters, written int
	values, bytes       int
}

// repeatLimitOf returns the limit of a text. Only a large one, which no server reads, may exceed baseRepeats.
func repeatLimitOf(characters, written int, large bool) repeatLimit {
	l := repeatLimit{
		characters: characters, written: written,
		values: valueRepeats * characters, bytes: textRepeats * min(characters, maxFileSize/textRepeats),
	}
	if characters >= baseSize && (!large || l.values < baseRepeats) {
		l.values = baseRepeats
	}
	return l
}

// check returns the error for the alias with which the repeated values or bytes exceed the limit, and otherwise nil.
func (l repeatLimit) check(alias point, values, bytes int) *syntaxError {
	const share = "write the values out, or share them through a service, an upstream or a plugin config"
	failure := func(hint, format string, args ...any) *syntaxError {
		return &syntaxError{at: alias, code: CodeTooLarge, message: fmt.Sprintf(format, args...), hint: hint}
	}
	switch {
	case l.written+values > maxNodes:
		return failure("split it", "with what its YAML aliases repeat, the input contains more than %d values", maxNodes)
	case values > l.values:
		return failure(share, "YAML aliases repeat more than %d values, the limit for an input of %d characters", l.values, l.characters)
	case bytes > maxFileSize:
		return failure("split it", "YAML aliases expand to more than %d MiB", maxFileSize>>20)
	case bytes > l.bytes:
		return failure(share, "YAML aliases repeat more than %d bytes of text, the limit for an input of %d characters", l.bytes, l.characters)
	}
	return nil
}
