package luaapi

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/musterhq/muster/internal/lua"
)

const (
	maxPattern     = 4096
	maxRegexSize   = 5000 // instructions, roughly
	maxCachedRegex = 1000
	// instructionBytes is the memory of an instruction, with that of the second form of the expression.
	instructionBytes = 256
)

type regexKey struct {
	pattern, options string
	// bytewise matches bytes as PCRE does without the option u, instead of characters.
	bytewise bool
}

type regex struct {
	*regexp.Regexp
	// continued first skips a character. It finds a match after the start, where ^ and \b must see what precedes.
	continued      *regexp.Regexp
	pattern        string
	bytewise       bool
	size, byteCost int
	// groups has the names of the whole match and of the groups that the code has written.
	groups []string
}

// String implements jsonschema.Regexp.
func (re *regex) String() string { return re.pattern }

func newRegexKey(pattern, options string) regexKey {
	return regexKey{pattern, options, !strings.ContainsAny(options, "uU")}
}

// parseCost is in steps. Unicode classes are large, and the parser folds the case of a range one character at a time.
func (k regexKey) parseCost() int {
	cost := 100 + 10*len(k.pattern) + 2000*(strings.Count(k.pattern, `\p`)+strings.Count(k.pattern, `\P`))
	cost += 10 * len(finalNewlineEnd) * strings.Count(k.pattern, "$")
	if strings.Contains(k.options, "i") || (strings.Contains(k.pattern, "(?") && strings.Contains(k.pattern, "i")) {
		cost += 200_000 * strings.Count(k.pattern, `-\x{`)
		for i, c := range k.pattern {
			if c > 0xff && !k.bytewise && i > 0 && k.pattern[i-1] == '-' {
				cost += 2 * int(min(c, 100_000))
			}
		}
	}
	return cost
}

func compileRegex(k regexKey) (*regex, error) {
	if len(k.pattern) > maxPattern {
		return nil, fmt.Errorf("it is longer than %d bytes", maxPattern)
	}
	pattern, flags, anchor := k.pattern, "", ""
	for _, option := range k.options {
		switch option {
		case 'i', 'm', 's':
			flags += string(option)
		case 'a':
			anchor = `\A`
		case 'x':
			pattern = withoutLayout(pattern)
		case 'j', 'o', 'u', 'U':
		default:
			return nil, fmt.Errorf("the option %c is not supported", option)
		}
	}
	pattern = withFinalNewline(pattern)
	if k.bytewise {
		runes := make([]rune, len(pattern))
		for i := range runes {
			runes[i] = rune(pattern[i])
		}
		pattern = string(runes)
	}
	tree, err := syntax.Parse(pattern, syntax.Perl)
	if err != nil {
		return nil, errors.New(strings.TrimPrefix(err.Error(), "error parsing regexp: "))
	}
	re := &regex{pattern: k.pattern, bytewise: k.bytewise, size: regexSize(tree)}
	if re.size > maxRegexSize {
		return nil, errors.New("it is too large")
	}
	re.byteCost = 1 + re.size*(8+tree.MaxCap())/64
	pattern = "(?" + flags + ":" + pattern + ")"
	if re.Regexp, err = regexp.Compile(anchor + pattern); err != nil {
		return nil, err
	}
	re.groups = slices.DeleteFunc(slices.Clone(re.SubexpNames()), func(name string) bool { return name == newlineGroup })
	re.continued, err = regexp.Compile(anchor + "(?s:.)" + pattern)
	return re, err
}

func regexSize(tree *syntax.Regexp) int {
	size := 1 + len(tree.Rune)/16
	if tree.Op == syntax.OpLiteral {
		size = len(tree.Rune)
	}
	for _, sub := range tree.Sub {
		size += regexSize(sub)
	}
	return size * max(1, tree.Min, tree.Max)
}

// regex aborts for a pattern that RE2 lacks, since nginx's `nil, err` reads as "no match".
func (r *Request) regex(pattern, options string) *regex {
	key := newRegexKey(pattern, options)
	r.read(len(pattern) + len(options))
	re, found := r.api.regexes.Get(key)
	// The result of loading must not depend on the cache.
	charged := !found || r.host == nil
	if charged {
		r.s.Step(key.parseCost())
	}
	if !found {
		// The cache must not keep a large string that the pattern is a part of.
		key.pattern, key.options = strings.Clone(pattern), strings.Clone(options)
		var err error
		if re, err = compileRegex(key); err != nil {
			r.abort("muster cannot run the regular expression %s: %v", pattern, err)
		}
		if re.size <= maxCachedRegex {
			r.api.regexes.Add(key, re)
		}
	}
	if charged {
		r.s.Step(10 * re.size)
	}
	return re
}

// subjectReader charges for each character that a search reads: repeated searches can take quadratic time.
type subjectReader struct {
	s    *lua.State
	re   *regex
	rest string
}

// ReadRune implements io.RuneReader.
func (in *subjectReader) ReadRune() (c rune, size int, err error) {
	in.s.Step(in.re.byteCost)
	if in.rest == "" {
		return 0, 0, io.EOF
	}
	c, size = in.re.firstRune(in.rest)
	in.rest = in.rest[size:]
	return c, size, nil
}

func (re *regex) firstRune(text string) (c rune, size int) {
	if re.bytewise && text != "" {
		return rune(text[0]), 1
	}
	return utf8.DecodeRuneInString(text)
}

// search returns the offsets of the first match from an offset on, and of its groups.
func (r *Request) search(re *regex, subject string, from int) []int {
	r.s.Step(8)
	r.s.Alloc(64 + 16*re.NumSubexp())
	if from > len(subject) {
		return nil
	}
	if from == 0 {
		return re.withoutNewline(re.FindReaderSubmatchIndex(&subjectReader{r.s, re, subject}))
	}
	found := re.continued.FindReaderSubmatchIndex(&subjectReader{r.s, re, subject[from-1:]})
	for i := range found {
		if found[i] >= 0 {
			found[i] += from - 1
		}
	}
	if found != nil {
		_, skipped := re.firstRune(subject[found[0]:])
		found[0] += skipped
	}
	return re.withoutNewline(found)
}

// matches returns a function that gives the next match, or nil.
func (r *Request) matches(re *regex, subject string) func() []int {
	from := 0
	return func() []int { return r.nextMatch(re, subject, &from) }
}

// nextMatch searches from an offset on, and moves the offset past the match.
func (r *Request) nextMatch(re *regex, subject string, from *int) []int {
	found := r.search(re, subject, *from)
	*from = len(subject) + 1
	if found != nil {
		*from = found[1]
		if found[0] == found[1] {
			_, size := re.firstRune(subject[*from:])
			*from += max(size, 1)
		}
	}
	return found
}

// captures has false for a group that did not take part.
func (r *Request) captures(re *regex, subject string, found []int) lua.Value {
	if found == nil {
		return nil
	}
	t := r.s.NewTable()
	for i, name := range re.groups {
		var v lua.Value = false
		if found[2*i] >= 0 {
			v = subject[found[2*i]:found[2*i+1]]
		}
		r.s.Set(t, float64(i), v)
		if name != "" {
			r.s.Set(t, name, v)
		}
	}
	return t
}

func (r *Request) regexArguments(args values, optionsAt int) (*regex, string) {
	subject := r.s.ToString(lua.Arg(args, 0)) // nil is "nil", as in nginx
	return r.regex(r.s.CheckString(args, 1), r.s.OptString(args, optionsAt, "")), subject
}

// searchFrom follows and advances the field pos of the fourth argument.
func (r *Request) searchFrom(re *regex, subject string, args values) []int {
	position, is := lua.Arg(args, 3).(*lua.Table)
	if !is {
		return r.search(re, subject, 0)
	}
	found := r.search(re, subject, max(r.s.OptInt(values{position.Get("pos")}, 0, 1), 1)-1)
	if found != nil {
		r.s.Set(position, "pos", float64(found[1]+1))
	}
	return found
}

func regexMatch(r *Request, args values) values {
	if lua.Arg(args, 4) != nil {
		r.unsupported("ngx.re.match with a table for the result")
	}
	re, subject := r.regexArguments(args, 2)
	return values{r.captures(re, subject, r.searchFrom(re, subject, args))}
}

func regexFind(r *Request, args values) values {
	re, subject := r.regexArguments(args, 2)
	found, group := r.searchFrom(re, subject, args), max(r.s.OptInt(args, 4, 0), 0)
	switch {
	case found == nil:
		return values{nil}
	case group >= len(re.groups):
		return values{nil, nil, "nth out of bound"}
	case found[2*group] < 0:
		return values{nil, nil}
	}
	return values{float64(found[2*group] + 1), float64(found[2*group+1])}
}

func regexIterator(r *Request, args values) values {
	re, subject := r.regexArguments(args, 2)
	kept, from := r.list(subject), 0
	return values{r.s.NewClosure("gmatch", kept, re.size*instructionBytes, func(*lua.State, values) values {
		text := kept.Get(1.0).(string)
		return values{r.captures(re, text, r.nextMatch(re, text, &from))}
	})}
}

func regexReplacer(all bool) native {
	return func(r *Request, args values) values {
		re, subject := r.regexArguments(args, 3)
		next, replacement := r.matches(re, subject), lua.Arg(args, 2)
		var out []byte
		done, count := 0, 0.0
		for ; all || count == 0; count++ {
			found := next()
			if found == nil {
				break
			}
			out, done = r.appendText(out, subject[done:found[0]]), found[1]
			if _, is := replacement.(*lua.Function); is {
				out = r.appendText(out, r.s.ToString(lua.Arg(r.s.Call(replacement, r.captures(re, subject, found)), 0)))
			} else {
				out = r.expand(out, r.s.ToString(replacement), subject, found)
			}
		}
		return values{string(r.appendText(out, subject[done:])), count}
	}
}

// expand replaces $1, ${1} and $$ in a template.
func (r *Request) expand(to []byte, template, subject string, found []int) []byte {
	for {
		before, after, more := strings.Cut(template, "$")
		to = r.appendText(to, before)
		if !more {
			return to
		}
		if rest, is := strings.CutPrefix(after, "$"); is {
			to, template = r.appendText(to, "$"), rest
			continue
		}
		after, braced := strings.CutPrefix(after, "{")
		template = strings.TrimLeft(after, "0123456789")
		r.read(len(after) - len(template))
		group, err := strconv.Atoi(after[:len(after)-len(template)])
		if err != nil || (braced && !strings.HasPrefix(template, "}")) {
			r.abort("a $ in a replacement must be followed by a number, a number in braces, or $")
		}
		if braced {
			template = template[1:]
		}
		if group < len(found)/2 && found[2*group] >= 0 {
			to = r.appendText(to, subject[found[2*group]:found[2*group+1]])
		}
	}
}

func regexSplit(r *Request, args values) values {
	if lua.Arg(args, 3) != nil || lua.Arg(args, 5) != nil {
		r.unsupported("ngx.re.split with a position or a table for the result")
	}
	re, subject := r.regexArguments(args, 2)
	next, limit := r.matches(re, subject), r.s.OptInt(args, 4, 0)
	t, done := r.s.NewTable(), 0
	for count := 1; count != limit; {
		found := next()
		if found == nil || found[0] == len(subject) {
			break
		}
		if found[1] == done {
			continue
		}
		r.s.Append(t, subject[done:found[0]])
		if len(found) > 2 && found[2] >= 0 {
			r.s.Append(t, subject[found[2]:found[3]])
		}
		done, count = found[1], count+1
	}
	r.s.Append(t, subject[done:])
	for limit <= 0 && t.Len() > 0 && t.Get(float64(t.Len())) == "" {
		r.s.Set(t, float64(t.Len()), nil)
	}
	return values{t}
}
