package resource

import (
	"bytes"
	"fmt"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// readText returns a file's text as UTF-8 whose lines end with \n, without a
// byte-order mark. It decodes UTF-16, which PowerShell writes for `>`, by its
// byte-order mark or by the zeros beside the first character.
func readText(data []byte) ([]byte, *syntaxError) {
	first := func(pattern ...int) bool {
		for i, want := range pattern {
			if i >= len(data) || want >= 0 && data[i] != byte(want) || want < 0 && data[i] == 0 {
				return false
			}
		}
		return true
	}
	const some = -1 // any byte but zero
	switch {
	case first(0, 0, 0xfe, 0xff), first(0xff, 0xfe, 0, 0), first(0, 0, 0, some), first(some, 0, 0, 0):
		return data, &syntaxError{at: point{line: 1, col: 1}, code: CodeSyntax, message: "the file is encoded as UTF-32", hint: saveAsUTF8}
	case first(0xff, 0xfe), first(some, 0):
		return fromUTF16(data, func(b []byte) uint16 { return uint16(b[1])<<8 | uint16(b[0]) })
	case first(0xfe, 0xff), first(0, some):
		return fromUTF16(data, func(b []byte) uint16 { return uint16(b[0])<<8 | uint16(b[1]) })
	}
	data = unixLines(bytes.TrimPrefix(data, []byte(byteOrderMark)))
	if at, wrong, valid := firstInvalid(data); !valid {
		return data, &syntaxError{at: at, code: CodeSyntax,
			message: fmt.Sprintf("the file is not valid UTF-8: found byte 0x%x, which suggests Windows-1252 or another code page", wrong), hint: saveAsUTF8}
	}
	return data, noZeros(data)
}

const (
	byteOrderMark = "\ufeff"
	saveAsUTF8    = "save the file as UTF-8"
)

func fromUTF16(data []byte, unit func([]byte) uint16) ([]byte, *syntaxError) {
	units := make([]uint16, len(data)/2)
	for i := range units {
		units[i] = unit(data[2*i:])
	}
	text := unixLines([]byte(strings.TrimPrefix(string(utf16.Decode(units)), byteOrderMark)))
	if i := bytes.IndexRune(text, utf8.RuneError); i >= 0 || len(data)%2 != 0 {
		if i < 0 {
			i = len(text)
		}
		return text, &syntaxError{at: placeOf(text, i), code: CodeSyntax, message: "the file begins as UTF-16 but is not valid UTF-16", hint: saveAsUTF8}
	}
	return text, noZeros(text)
}

// noZeros refuses NUL characters: a text that has them was joined from UTF-8 and
// UTF-16, by PowerShell's `>>` for example, or is no text.
func noZeros(text []byte) *syntaxError {
	i := bytes.IndexByte(text, 0)
	if i < 0 {
		return nil
	}
	return &syntaxError{at: placeOf(text, i), code: CodeSyntax, message: "unexpected NUL character: the file is binary, or partly UTF-16", hint: saveAsUTF8}
}

// unixLines ends lines with \n, as YAML reads them: \r\n and a single \r are the same.
func unixLines(text []byte) []byte {
	if bytes.IndexByte(text, '\r') < 0 {
		return text
	}
	text = bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))
	return bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
}

// placeOf returns the place of the byte at offset.
func placeOf(text []byte, offset int) point {
	before := text[:min(offset, len(text))]
	line := before[bytes.LastIndexByte(before, '\n')+1:]
	return point{line: int32(bytes.Count(before, []byte("\n")) + 1), col: int32(utf8.RuneCount(line) + 1)}
}

// firstInvalid returns the first byte that is not UTF-8 and its place.
func firstInvalid(text []byte) (at point, wrong byte, valid bool) {
	if utf8.Valid(text) {
		return point{}, 0, true
	}
	for i := 0; ; {
		r, size := utf8.DecodeRune(text[i:])
		if r == utf8.RuneError && size == 1 {
			return placeOf(text, i), text[i], false
		}
		i += size
	}
}
