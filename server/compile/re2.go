package compile

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/musterhq/muster/wire"
)

// maxRegexSize bounds the result of regexSize. Envoy's RE2 fails at about 690,000 instructions.
const maxRegexSize = 600_000

// checkRegex returns why the gateway's regexp or a supported Envoy's RE2 would reject an expression.
func checkRegex(text string) error {
	text = strings.Replace(text, wire.SkippedEntries, "", 1) // the gateway translates its \C
	re, err := syntax.Parse(`\A(?:`+text+`)\z`, syntax.Perl) // as the gateway compiles it
	if failed, ok := errors.AsType[*syntax.Error](err); ok {
		return fmt.Errorf("a regular expression is invalid as compiled: %s", failed.Code) // its text may be huge
	}
	if err != nil {
		return err
	}
	if regexSize(re) > maxRegexSize {
		return errors.New("a regular expression is too large as compiled")
	}
	return checkEscapes(text)
}

// regexEscape matches quoted text or one escape sequence. Its groups are a class name, a hexadecimal
// number and an octal one.
var regexEscape = regexp.MustCompile(`(?s)\\(?:Q.*?(?:\\E|$)|[pP](\{[^}]*\}|.)|x\{([^}]*)\}|([0-7]{3})|.)`)

// checkEscapes finds the escape sequences that Go accepts and Envoy does not. Go has aliases for the names
// of Unicode classes, and Envoy 1.40 reads an expression as Latin-1.
func checkEscapes(text string) error {
	for _, m := range regexEscape.FindAllStringSubmatch(text, -1) {
		name := strings.Trim(m[1], "{^}")
		category := unicode.Categories[name] != nil && name != "Cn" && name != "LC"
		if name != "" && name != "Any" && !category && unicode.Scripts[name] == nil {
			return fmt.Errorf(`%.40s in a regular expression is unknown to Envoy, which has short categories such as \pL and scripts such as \p{Greek}`, m[0])
		}
		hex, _ := strconv.ParseUint(m[2], 16, 32)
		octal, _ := strconv.ParseUint(m[3], 8, 32)
		if max(hex, octal) > unicode.MaxLatin1 {
			return fmt.Errorf(`%.40s in a regular expression is above \xFF, and Envoy matches bytes`, m[0])
		}
	}
	return nil
}

// regexSize estimates how many instructions RE2 needs for an expression, usually too many. RE2 matches bytes,
// so characters beyond ASCII take several. The ranges of a large class share some: \pL has 659 and takes 1,570.
func regexSize(re *syntax.Regexp) int {
	const asciiRange, foldedByte, anyCharacter, fewRanges = 2, 4, 12, 32
	size := 2
	for _, sub := range re.Sub {
		size += regexSize(sub) + 1
	}
	switch re.Op {
	case syntax.OpLiteral:
		size += len(string(re.Rune))
		if re.Flags&syntax.FoldCase != 0 {
			size *= foldedByte
		}
	case syntax.OpCharClass:
		beyond := 0
		for i := 1; i < len(re.Rune); i += 2 {
			size += asciiRange
			if re.Rune[i] >= utf8.RuneSelf {
				beyond++
			}
		}
		if beyond > 0 {
			size += anyCharacter + 4*min(beyond, fewRanges) + beyond/3
		}
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		size += anyCharacter
	case syntax.OpRepeat:
		size *= max(re.Max, re.Min+1)
	default:
	}
	return size
}
