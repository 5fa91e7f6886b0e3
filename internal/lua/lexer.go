package lua

import (
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// TokenKind is the class of a token.
type TokenKind int

// The kinds of tokens.
const (
	Name TokenKind = iota + 1
	String
	Number
	Symbol // a keyword or an operator
)

// Token is a word of a source.
type Token struct {
	Kind TokenKind
	Text string // of a String, without quotes and with its escapes decoded
	Line int    // on which the token begins, from 1
}

// Tokens iterates over a source in linear time, and builds no tree. It ends at the first lexical error.
func Tokens(source string) iter.Seq[Token] {
	return func(yield func(Token) bool) {
		for l := newLexer(source); ; {
			if t, ok := l.next(); !ok || !yield(t) {
				return
			}
		}
	}
}

var (
	keywords = strings.Fields("and break do else elseif end false for function goto if in local nil not or repeat return then true until while")
	symbols  = strings.Fields("( ) , == = ... .. . { } [ ] :: : ~= <= >= < > + - * / % ^ # ;") // each before its prefixes
)

type lexer struct {
	rest    string
	line    int
	problem string // the first error
}

func newLexer(source string) *lexer {
	l := &lexer{rest: strings.TrimPrefix(source, "\uFEFF"), line: 1}
	if strings.HasPrefix(l.rest, "#") {
		l.skipLine()
	}
	return l
}

func (l *lexer) fail(format string, args ...any) {
	if l.problem == "" {
		l.problem = fmt.Sprintf(format, args...)
	}
	l.rest = ""
}

// peek returns the byte at i, or 0 after the end.
func (l *lexer) peek(i int) byte {
	if i < len(l.rest) {
		return l.rest[i]
	}
	return 0
}

func (l *lexer) take(n int) string {
	text := l.rest[:n]
	l.rest = l.rest[n:]
	return text
}

func (l *lexer) accept(prefix string) (found bool) {
	l.rest, found = strings.CutPrefix(l.rest, prefix)
	return found
}

func (l *lexer) newline() bool {
	found := l.accept("\r\n") || l.accept("\n\r") || l.accept("\n") || l.accept("\r")
	if found {
		l.line++
	}
	return found
}

func (l *lexer) skipSpace() {
	for isSpace(l.peek(0)) {
		if !l.newline() {
			l.take(1)
		}
	}
}

func (l *lexer) skipLine() {
	for l.rest != "" && l.rest[0] != '\n' && l.rest[0] != '\r' {
		l.take(1)
	}
}

func isSpace(c byte) bool  { return c == ' ' || ('\t' <= c && c <= '\r') }
func isDigit(c byte) bool  { return '0' <= c && c <= '9' }
func isLetter(c byte) bool { return 'a' <= c|0x20 && c|0x20 <= 'z' }
func isHex(c byte) bool    { return isDigit(c) || ('a' <= c|0x20 && c|0x20 <= 'f') }
func isWord(c byte) bool   { return isLetter(c) || isDigit(c) || c == '_' }

// span returns the position after the bytes from i on that are in a class.
func (l *lexer) span(i int, class func(byte) bool) int {
	for class(l.peek(i)) {
		i++
	}
	return i
}

// next returns false at the end, and after an error.
func (l *lexer) next() (Token, bool) {
	for l.skipSpace(); l.accept("--"); l.skipSpace() {
		if _, ok := l.longBracket("comment"); !ok {
			l.skipLine()
		}
	}
	if l.rest == "" {
		return Token{}, false
	}
	t := Token{Kind: String, Line: l.line}
	switch c := l.rest[0]; {
	case isDigit(c) || (c == '.' && isDigit(l.peek(1))):
		t.Kind, t.Text = Number, l.numeral()
	case isWord(c):
		t.Kind, t.Text = Name, l.take(l.span(0, isWord))
		if slices.Contains(keywords, t.Text) {
			t.Kind = Symbol
		}
	case c == '"' || c == '\'':
		t.Text = l.quoted()
	default:
		if text, ok := l.longBracket("string"); ok {
			t.Text = text
		} else if i := slices.IndexFunc(symbols, l.accept); i >= 0 {
			t.Kind, t.Text = Symbol, symbols[i]
		} else {
			r, _ := utf8.DecodeRuneInString(l.rest)
			l.fail("unexpected symbol near %+q", r)
		}
	}
	return t, l.problem == ""
}

func (l *lexer) numeral() string {
	n, marker := 1, byte('e')
	if l.peek(1)|0x20 == 'x' {
		marker = 'p'
	}
	for c := l.peek(n); isWord(c) || c == '.' || ((c == '+' || c == '-') && l.peek(n-1)|0x20 == marker); c = l.peek(n) {
		n++
	}
	text := l.take(n)
	if _, ok := parseNumber(text); !ok {
		l.fail("malformed number near '%.40s'", text)
	}
	return text
}

// longBracket reads [[text]] or [=[text]=], if one begins here.
func (l *lexer) longBracket(what string) (string, bool) {
	if l.peek(0) != '[' {
		return "", false
	}
	n := l.span(1, func(c byte) bool { return c == '=' })
	if l.peek(n) != '[' {
		return "", false
	}
	closing := "]" + l.take(n + 1)[1:n] + "]"
	start := l.line
	l.newline()
	var text []byte
	for !l.accept(closing) {
		if l.newline() {
			text = append(text, '\n')
		} else if l.rest != "" {
			text = append(text, l.take(1)...)
		} else {
			l.line = start
			l.fail("unfinished long %s", what)
			break
		}
	}
	return string(text), true
}

func (l *lexer) quoted() string {
	var text []byte
	for quote := l.take(1); !l.accept(quote); {
		if l.rest == "" || l.rest[0] == '\n' || l.rest[0] == '\r' {
			l.fail("unfinished string")
			break
		} else if l.accept(`\`) {
			text = l.appendEscape(text)
		} else {
			text = append(text, l.take(1)...)
		}
	}
	return string(text)
}

func (l *lexer) appendEscape(text []byte) []byte {
	if i := strings.IndexByte(`abfnrtv\"'`, l.peek(0)); i >= 0 {
		l.take(1)
		return append(text, "\a\b\f\n\r\t\v\\\"'"[i])
	}
	switch {
	case l.newline():
		return append(text, '\n')
	case l.accept("z"):
		l.skipSpace()
		return text
	case l.accept("x"):
		if isHex(l.peek(0)) && isHex(l.peek(1)) {
			n, _ := strconv.ParseUint(l.take(2), 16, 8) // two hexadecimal digits
			return append(text, byte(n))
		}
	case l.accept("u{"):
		if n, err := strconv.ParseInt(l.take(l.span(0, isHex)), 16, 32); err == nil && utf8.ValidRune(rune(n)) && l.accept("}") {
			return utf8.AppendRune(text, rune(n))
		}
	default:
		digits := 0
		for digits < 3 && isDigit(l.peek(digits)) {
			digits++
		}
		if n, err := strconv.ParseUint(l.take(digits), 10, 8); err == nil {
			return append(text, byte(n))
		}
	}
	l.fail("invalid escape sequence in a string")
	return text
}
