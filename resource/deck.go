package resource

import (
	"bytes"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// decK replaces its template expressions before it parses a file, so they may stand where YAML allows no quotes or
// braces. Muster replaces them afterwards, so that no value becomes YAML, and hides them from the parser.

// deckFunctions matches what can follow the name in ${{ env "NAME" }}.
const deckFunctions = `\| *(toInt|toBool|toFloat|indent +\d+) *`

var (
	// expression matches a template expression on one line. One with a backslash is already written for the parser.
	expression = regexp.MustCompile(`\$\{\{[^\\}\n]*\}\}`)
	// expressionStart matches a template expression up to its first closing brace.
	expressionStart = regexp.MustCompile(`\$\{\{[^}\n]*`)
	// expressionWord matches a string, or captures a name.
	expressionWord = regexp.MustCompile("\"[^\"]*\"?|'[^']*'?|`[^`]*`?|([A-Za-z]\\w*)")
)

// hiddenASCII is the first of 128 private-use characters that stand for ASCII while the parser reads. One replaces
// one, so places stay as they are.
const hiddenASCII = 0xf8b00

func isHidden(r rune) bool { return hiddenASCII <= r && r < hiddenASCII+utf8.RuneSelf }

// hideExpressions returns the text with ordinary characters in place of decK's expressions, or nil if it has none.
func hideExpressions(data []byte) []byte {
	if !bytes.Contains(data, []byte("${{")) || bytes.ContainsFunc(data, isHidden) {
		return nil
	}
	hidden := expression.ReplaceAllFunc(data, func(found []byte) []byte {
		if m := placeholder.FindSubmatch(found); m != nil && len(m[0]) == len(found) && m[envGroup] == nil {
			return found
		}
		return bytes.Map(func(r rune) rune {
			if r < utf8.RuneSelf {
				return hiddenASCII + r
			}
			return r
		}, found)
	})
	if len(hidden) == len(data) {
		return nil
	}
	return hidden
}

func revealExpressions(text string) string {
	return strings.Map(func(r rune) rune {
		if isHidden(r) {
			return r - hiddenASCII
		}
		return r
	}, text)
}

// parseTemplate is parseText for a text whose variables will be replaced.
func parseTemplate(data []byte) ([]document, *syntaxError) {
	hidden := hideExpressions(data)
	if hidden == nil {
		return parseText(data)
	}
	documents, failure := parseText(hidden)
	if failure != nil && isJSON(hidden) { // JSON with an expression outside quotes is YAML
		documents, failure = parseDocuments(hidden, true)
	}
	for _, d := range documents {
		d.root.walk(func(n *node) {
			n.text = revealExpressions(n.text)
			for i := range n.fields {
				n.fields[i].key = revealExpressions(n.fields[i].key)
			}
		})
	}
	if failure != nil { // an if or a range on a line of its own is no YAML
		if offset, unsupported := unsupportedExpression(string(data)); unsupported != nil {
			failure, unsupported.at = unsupported, placeOf(data, offset)
		}
	}
	return documents, failure
}

// unsupportedExpression finds the first ${{ that begins no placeholder. The error has no place, and quotes no string of
// the expression, which may be a secret.
func unsupportedExpression(text string) (offset int, _ *syntaxError) {
	text = placeholder.ReplaceAllStringFunc(text, func(found string) string { return strings.Repeat(" ", len(found)) })
	at := expressionStart.FindStringIndex(text)
	if at == nil {
		return 0, nil
	}
	failure := &syntaxError{
		code: CodeSyntax, message: "this form of template expression is not supported",
		hint: `write ${{ env "NAME" }}, if necessary with one of | toInt, | toBool, | toFloat and | indent N; or render the template first`,
	}
	found := text[at[0]:at[1]]
	if strings.HasPrefix(found, "${{-") || strings.HasSuffix(found, "-") {
		failure.message = "a - that trims blanks is not supported in a template expression"
	}
	for _, word := range expressionWord.FindAllStringSubmatch(found, -1) {
		if !slices.Contains([]string{"", "env", "toInt", "toBool", "toFloat", "indent"}, word[1]) {
			failure.message = fmt.Sprintf("%s is not supported in a template expression", quote(word[1]))
			break
		}
	}
	return at[0], failure
}

// applyFunction returns what one of decK's functions makes of a value, or else what the value must be. indent only keeps
// the lines of a value within their block, where they stay anyway.
func applyFunction(function, value string) (result, expected string) {
	switch function {
	case "toInt":
		n, err := strconv.ParseInt(value, 10, 64)
		if err != nil {
			return "", "an integer"
		}
		return strconv.FormatInt(n, 10), ""
	case "toBool":
		b, err := strconv.ParseBool(value)
		if err != nil {
			return "", "true or false"
		}
		return strconv.FormatBool(b), ""
	case "toFloat":
		n, err := strconv.ParseFloat(value, 64)
		if err != nil || math.IsInf(n, 0) || math.IsNaN(n) {
			return "", "a number"
		}
		return formatNumber(n), ""
	}
	return value, ""
}
