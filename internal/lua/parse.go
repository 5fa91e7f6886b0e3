package lua

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/yuin/gopher-lua/ast"
	"github.com/yuin/gopher-lua/parse"
)

// MaxSource is the size of the largest source, in bytes.
const MaxSource = 64 << 10

// maxLevels limits the nesting of blocks and expressions.
const maxLevels = 200

var tooDeep = fmt.Sprintf("the code nests more than %d levels deep; split it into smaller expressions or functions", maxLevels)

// Chunk is a compiled source. It is immutable, so states and goroutines share it.
type Chunk struct{ main *prototype }

// Compile compiles a source. Errors and positions show the name. The error is an *Error.
func Compile(name, source string) (*Chunk, error) {
	stmts, err := parseTree(name, source)
	if err != nil {
		return nil, err
	}
	return compileTree(name, stmts)
}

// Parse returns the syntax tree of a source that Compile accepts, so a recursive walk of the tree is safe.
// Strings are decoded, and numbers are decimal. The error is an *Error.
func Parse(name, source string) ([]ast.Stmt, error) {
	stmts, err := parseTree(name, source)
	if err == nil {
		_, err = compileTree(name, stmts)
	}
	if err != nil {
		return nil, err
	}
	return stmts, nil
}

func parseTree(name, source string) ([]ast.Stmt, error) {
	if len(source) > MaxSource {
		message := fmt.Sprintf("the source has %d bytes, and the limit is %d; split it into modules", len(source), MaxSource)
		return nil, &Error{Chunk: name, Line: 1, Message: message}
	}
	l := newLexer(source)
	plain := respell(l)
	if l.problem != "" {
		return nil, &Error{Chunk: name, Line: l.line, Message: l.problem}
	}
	stmts, err := parse.Parse(strings.NewReader(plain), name)
	if err == nil {
		return stmts, nil
	}
	line, near := l.line, "<eof>"
	if syntax, ok := errors.AsType[*parse.Error](err); ok && syntax.Pos.Line != parse.EOF {
		line, near = syntax.Pos.Line, cmp.Or(syntax.Token, ".")
		// A string may be a secret, and the parser's token does not say whether it is one.
		if before := strings.Split(plain, "\n")[line-1]; strings.HasSuffix(before[:min(syntax.Pos.Column, len(before))], `"`) {
			near = "<string>"
		}
	}
	return nil, &Error{Chunk: name, Line: line, Message: fmt.Sprintf("syntax error near '%.40s'", near)}
}

var stringEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`, "\r", `\r`)

// respell writes the tokens on their own lines, in forms that gopher-lua's lexer reads correctly. That lexer
// gets escapes, numerals and some comments wrong, and the parser cannot be given another.
func respell(l *lexer) string {
	var out strings.Builder
	line, brackets, previous := 1, 0, ""
	for t, ok := l.next(); ok; t, ok = l.next() {
		for ; line < t.Line; line++ {
			out.WriteByte('\n')
		}
		text := t.Text
		switch t.Kind {
		case String:
			text = `"` + stringEscaper.Replace(text) + `"`
		case Number:
			f, _ := parseNumber(text)
			text = strconv.FormatFloat(f, 'g', -1, 64)
			if math.IsInf(f, 0) {
				text = "1e999"
			}
		}
		switch text {
		case "(", "{", "[":
			if brackets++; brackets > maxLevels {
				l.fail("%s", tooDeep)
			}
		case ")", "}", "]":
			brackets--
		case ",", ";":
			if previous == "," || (previous == ";" && text == ",") { // the parser accepts {1,,2}
				l.fail("syntax error near '%s'", text)
			}
		case ".": // LuaJIT allows goto as the name of a field
			if ahead := *l; ahead.nextIs("goto") {
				*l, text = ahead, `["goto"]`
			}
		case "goto":
			if ahead := *l; (previous == "{" || previous == ",") && ahead.nextIs("=") {
				text = `["goto"]`
			}
		}
		out.WriteString(text)
		out.WriteByte(' ')
		previous = text
	}
	return out.String()
}

func (l *lexer) nextIs(symbol string) bool {
	t, ok := l.next()
	return ok && t.Kind == Symbol && t.Text == symbol
}
