package compile

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// component is a part of the header :path: the path, or the value of a query parameter. It
// translates texts and regexes to how they stand there.
type component struct {
	// any is a regex of any text.
	any string
	// values is a regex of the texts, in every spelling.
	values func([]string) string
	// characters writes a regex that matches characters: a literal, a class or a dot.
	characters func(*syntax.Regexp) (string, error)
	// boundaries is set if \b means the same in the longer text: nothing is escaped, and no letter adjoins.
	boundaries bool
}

// upTo is raw text that ends before a separator.
func upTo(separator rune, values func([]string) string) component {
	return component{
		any:    `[^` + string(separator) + `]*`,
		values: values,
		characters: func(re *syntax.Regexp) (string, error) {
			err := confine(re, separator)
			return "(?:" + plugin.RegexText(re) + ")", err
		},
	}
}

// queryValue is the value of a query parameter. Regexes see its raw text.
func queryValue() component { return upTo('&', written) }

// decodedQueryValue is queryValue for regexes that, as in APISIX, see the decoded value.
func decodedQueryValue() component {
	c := queryValue()
	c.characters = queryCharacters
	return c
}

// queryCharacters writes characters as requests carry them in a query.
func queryCharacters(re *syntax.Regexp) (string, error) {
	switch {
	case re.Op == syntax.OpLiteral && re.Flags&syntax.FoldCase != 0:
		return "(?i:" + written([]string{string(re.Rune)}) + ")", nil
	case re.Op == syntax.OpLiteral:
		return written([]string{string(re.Rune)}), nil
	case re.Op == syntax.OpNoMatch:
		return "", errors.New("it matches nothing")
	case re.Op != syntax.OpCharClass:
		return `(?:[^&]|` + anyEscape + `)`, nil
	}
	class, err := regexp.Compile(re.String())
	if err != nil {
		return "", err
	}
	var forms []string
	if raw := classWithout(classWithout(classWithout(re.Rune, '&'), '%'), '+'); len(raw) > 0 {
		forms = append(forms, plugin.RegexText(&syntax.Regexp{Op: syntax.OpCharClass, Rune: raw}))
	}
	if class.MatchString(" ") {
		forms = append(forms, `\+`)
	}
	var lows [16]string
	for c := range rune(0x100) {
		if isPlain := c < 0x80 && (unicode.IsLetter(c) || unicode.IsDigit(c)); !isPlain && class.MatchString(string(min(c, 0x80))) {
			lows[c>>4] += hexDigits[c&15 : c&15+1]
		}
	}
	for high, low := range lows {
		if low != "" {
			forms = append(forms, "(?i:%"+hexDigits[high:high+1]+"["+low+"])")
		}
	}
	return group(forms), nil
}

// hostBeforePath is the Host without its port, as the route key begins with it.
func hostBeforePath() component { return upTo('/', alternatives) }

// escapedPath is the path as the request carries it.
func escapedPath() component { return upTo('?', alternatives) }

// pathBeforeQuery is the path. As in API7, regexes see what the path says, however it is
// escaped.
func pathBeforeQuery() component {
	return component{
		any: pathCharacter + "*",
		values: func(values []string) string {
			paths := make([]string, len(values))
			for i, v := range values {
				paths[i] = spellings(requestPath(v))
			}
			return strings.Join(paths, "|")
		},
		characters: pathCharacters,
	}
}

// headerValue is all of a header or cookie. Newer Envoys match regexes byte by byte, and a
// character beyond ASCII is several: it stands in a group of its own, never in a class.
func headerValue() component {
	return component{any: `(?s:.*)`, values: alternatives, characters: groupedCharacters}
}

func groupedCharacters(re *syntax.Regexp) (string, error) {
	switch {
	case !needsCharacters(re):
		return "(?:" + plugin.RegexText(re) + ")", nil
	case re.Op == syntax.OpLiteral: // in either case
		var b strings.Builder
		for _, r := range re.Rune {
			class := []rune{r, r}
			for other := unicode.SimpleFold(r); other != r; other = unicode.SimpleFold(other) {
				class = append(class, other, other)
			}
			b.WriteString(alternativeRunes(class))
		}
		return b.String(), nil
	}
	n := 0
	for i := 0; i+1 < len(re.Rune); i += 2 {
		n += int(re.Rune[i+1]-re.Rune[i]) + 1
	}
	if n > 500 {
		return "", errors.New("it has a large non-ASCII character class, which some data planes match byte by byte")
	}
	return alternativeRunes(re.Rune), nil
}

// alternativeRunes is a class, given by its ranges, as alternatives.
func alternativeRunes(class []rune) string {
	var runes []string
	for i := 0; i+1 < len(class); i += 2 {
		for r := class[i]; r <= class[i+1]; r++ {
			runes = append(runes, string(r))
		}
	}
	return "(?:" + alternatives(runes) + ")"
}

// needsCharacters reports whether a regex means another thing where it is matched byte by
// byte: it has a class with some of the characters beyond ASCII, repeats one of them, or
// takes it in either case.
func needsCharacters(re *syntax.Regexp) bool {
	beyond := func(r rune) bool { return r > unicode.MaxASCII }
	switch re.Op {
	case syntax.OpLiteral:
		return re.Flags&syntax.FoldCase != 0 && slices.ContainsFunc(re.Rune, beyond)
	case syntax.OpCharClass:
		last := len(re.Rune) - 1
		return last > 0 && beyond(re.Rune[last]) &&
			!(re.Rune[last] == unicode.MaxRune && re.Rune[last-1] <= unicode.MaxASCII+1) &&
			!strings.ContainsRune("ſ\u212a", re.Rune[last]) // other cases of s and k
	case syntax.OpStar, syntax.OpPlus, syntax.OpQuest, syntax.OpRepeat:
		if one := re.Sub[0]; one.Op == syntax.OpLiteral && len(one.Rune) == 1 && beyond(one.Rune[0]) {
			return true
		}
	}
	return slices.ContainsFunc(re.Sub, needsCharacters)
}

// within rewrites a regex that is searched for in a value into one that matches the whole
// value and never reaches across the separator that ends it.
func (c component) within(regex string) (string, error) {
	re, err := syntax.Parse(regex, syntax.Perl)
	if err != nil {
		return "", err
	}
	return c.write(re, true, true)
}

// write writes a part of a regex. With first nothing stands before it, with last nothing
// behind it, so that any text may, unless an anchor forbids it.
func (c component) write(re *syntax.Regexp, first, last bool) (string, error) {
	before, after := "", ""
	if first {
		before = c.any
	}
	if last {
		after = c.any
	}
	switch re.Op {
	case syntax.OpEmptyMatch:
		return before + after, nil
	case syntax.OpBeginText:
		if first {
			return after, nil
		}
	case syntax.OpEndText:
		if last {
			return before, nil
		}
	case syntax.OpWordBoundary, syntax.OpNoWordBoundary:
		if c.boundaries {
			return before + re.String() + after, nil
		}
	case syntax.OpConcat:
		var b strings.Builder
		for i, sub := range re.Sub {
			s, err := c.write(sub, first && i == 0, last && i == len(re.Sub)-1)
			if err != nil {
				return "", err
			}
			b.WriteString(s)
		}
		return b.String(), nil
	case syntax.OpCapture:
		return c.write(re.Sub[0], first, last)
	case syntax.OpAlternate:
		alternatives := make([]string, len(re.Sub))
		for i, sub := range re.Sub {
			var err error
			if alternatives[i], err = c.write(sub, first, last); err != nil {
				return "", err
			}
		}
		return "(?:" + strings.Join(alternatives, "|") + ")", nil
	case syntax.OpStar, syntax.OpPlus, syntax.OpQuest, syntax.OpRepeat:
		s, err := c.write(re.Sub[0], false, false)
		return before + "(?:" + s + ")" + quantifier(re) + after, err
	case syntax.OpLiteral, syntax.OpCharClass, syntax.OpAnyChar, syntax.OpAnyCharNotNL, syntax.OpNoMatch:
		s, err := c.characters(re)
		return before + s + after, err
	}
	return "", fmt.Errorf("it has an anchor (%s) other than ^ at its start and $ at its end", re)
}

func quantifier(re *syntax.Regexp) string {
	switch re.Op {
	case syntax.OpStar:
		return "*"
	case syntax.OpPlus:
		return "+"
	case syntax.OpQuest:
		return "?"
	}
	most := ""
	if re.Max >= 0 {
		most = strconv.Itoa(re.Max)
	}
	return "{" + strconv.Itoa(re.Min) + "," + most + "}"
}

// confine keeps characters from matching the separator.
func confine(re *syntax.Regexp, separator rune) error {
	wrong := fmt.Errorf("it matches %q, which terminates the value", separator)
	switch re.Op {
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		re.Op = syntax.OpCharClass
		re.Rune = []rune{0, separator - 1, separator + 1, 0x10ffff}
	case syntax.OpCharClass:
		if re.Rune = classWithout(re.Rune, separator); len(re.Rune) == 0 {
			return wrong
		}
	case syntax.OpLiteral:
		if strings.ContainsRune(string(re.Rune), separator) {
			return wrong
		}
	}
	return nil
}

func classWithout(class []rune, separator rune) []rune {
	var out []rune
	for i := 0; i+1 < len(class); i += 2 {
		lo, hi := class[i], class[i+1]
		if separator < lo || separator > hi {
			out = append(out, lo, hi)
			continue
		}
		if lo < separator {
			out = append(out, lo, separator-1)
		}
		if separator < hi {
			out = append(out, separator+1, hi)
		}
	}
	return out
}

// anyEscape is a regex of a percent escape. It has no count, because RE2 multiplies nested counts and
// allows 1,000.
const anyEscape = `%[0-9A-Fa-f][0-9A-Fa-f]`

// pathCharacter is a regex of one character of a path, which may be an escape.
const pathCharacter = `(?:[^%?]|` + anyEscape + `)`

// pathCharacters writes characters as requests carry them in a path.
func pathCharacters(re *syntax.Regexp) (string, error) {
	switch re.Op {
	case syntax.OpLiteral:
		s := spellings(requestPath(string(re.Rune)))
		if re.Flags&syntax.FoldCase != 0 {
			return "(?i:" + s + ")", nil
		}
		return s, nil
	case syntax.OpCharClass:
		return pathClass(re.Rune)
	case syntax.OpNoMatch:
		return "", errors.New("it matches nothing")
	}
	return pathCharacter, nil
}

// pathClass writes a class of characters. Beyond ASCII it has all of them or none.
func pathClass(class []rune) (string, error) {
	has := func(c int) bool {
		for i := 0; i+1 < len(class); i += 2 {
			if int(class[i]) <= min(c, 0x80) && c <= int(class[i+1]) {
				return true
			}
		}
		return false
	}
	raw, escapes, missing := "", [16]string{}, false
	for c := range 0x100 {
		b := byte(c)
		switch {
		case wire.Unreserved(b), b == '/':
			if has(c) {
				raw += fmt.Sprintf(`\x%02x`, c)
			}
			continue
		case !has(c):
			missing = missing || b != 0 && b != '\n'
			continue
		case pathByte(b):
			raw += fmt.Sprintf(`\x%02x`, c)
		}
		digit := string(hexDigits[c&15])
		escapes[c>>4] += digit
		if lower := strings.ToLower(digit); lower != digit {
			escapes[c>>4] += lower
		}
	}
	var forms []string
	if raw != "" {
		forms = append(forms, "["+raw+"]")
	}
	if !missing {
		forms = append(forms, anyEscape)
	} else {
		for high, low := range escapes {
			if low != "" {
				forms = append(forms, "%"+hexForm(hexDigits[high])+"["+low+"]")
			}
		}
	}
	if len(forms) == 0 {
		return "", errors.New("it matches characters that cannot occur in a path")
	}
	return "(?:" + strings.Join(forms, "|") + ")", nil
}
