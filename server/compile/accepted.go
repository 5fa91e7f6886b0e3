package compile

import (
	"errors"
	"fmt"
	"regexp/syntax"
	"unicode/utf8"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/anypb"
)

// A data plane rejects a whole virtual host for one bad route. Translation can make a valid expression
// invalid, so the compiler checks its own output, and not only the user's input.

// regexField is the number of RegexMatcher.regex.
const regexField protowire.Number = 2

// maxRegexSize bounds the result of regexSize. Envoy's RE2 fails at about 690,000 instructions.
const maxRegexSize = 600_000

// acceptance checks routes as data planes do. It remembers the result for each regular expression, because
// most of them occur in many routes.
type acceptance map[string]error

// routes returns why a data plane would reject the routes, whose encoding in a virtual host is body.
func (a acceptance) routes(routes []*routev3.Route, body []byte) error {
	for _, r := range routes {
		if err := r.Validate(); err != nil {
			return err
		}
	}
	return a.message((*routev3.VirtualHost)(nil).ProtoReflect().Descriptor(), body)
}

// message checks the regular expressions in an encoded message, including those inside an Any. It does not
// decode the message, which would cost more than compiling it.
func (a acceptance) message(of protoreflect.MessageDescriptor, body []byte) error {
	isRegex := of == (*matcherv3.RegexMatcher)(nil).ProtoReflect().Descriptor()
	isAny := of == (*anypb.Any)(nil).ProtoReflect().Descriptor()
	var packedType protoreflect.MessageType
	for len(body) > 0 {
		number, kind, n := protowire.ConsumeField(body)
		if n < 0 {
			return protowire.ParseError(n)
		}
		value, _ := protowire.ConsumeBytes(body[protowire.SizeTag(number):n])
		body = body[n:]
		var err error
		switch field := of.Fields().ByNumber(number); {
		case kind != protowire.BytesType || field == nil:
		case isRegex && number == regexField:
			err = a.regex(value)
		case isAny && number == anyTypeField:
			packedType, err = protoregistry.GlobalTypes.FindMessageByURL(string(value))
		case isAny && number == anyValueField && packedType != nil:
			err = a.message(packedType.Descriptor(), value)
		case field.Message() != nil:
			err = a.message(field.Message(), value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (a acceptance) regex(text []byte) error {
	err, known := a[string(text)]
	if !known {
		err = checkRegex(string(text))
		a[string(text)] = err
	}
	return err
}

func checkRegex(text string) error {
	re, err := syntax.Parse(`\A(?:`+text+`)\z`, syntax.Perl) // as the gateway compiles it
	if failed, ok := errors.AsType[*syntax.Error](err); ok {
		return fmt.Errorf("a regular expression is invalid as compiled: %s", failed.Code) // its text may be huge
	}
	if err == nil && regexSize(re) > maxRegexSize {
		return errors.New("a regular expression is too large as compiled")
	}
	return err
}

// regexSize estimates from above how many instructions RE2 needs for an expression. RE2 matches bytes, so
// characters beyond ASCII take several.
func regexSize(re *syntax.Regexp) int {
	const asciiRange, otherRange, anyCharacter = 2, 4, 12
	size := 2
	for _, sub := range re.Sub {
		size += regexSize(sub) + 1
	}
	switch re.Op {
	case syntax.OpLiteral:
		size += len(string(re.Rune))
		if re.Flags&syntax.FoldCase != 0 {
			size *= otherRange
		}
	case syntax.OpCharClass:
		for i := 1; i < len(re.Rune); i += 2 {
			if size += asciiRange; re.Rune[i] >= utf8.RuneSelf {
				size += otherRange - asciiRange
			}
		}
		if len(re.Rune) > 0 && re.Rune[len(re.Rune)-1] >= utf8.RuneSelf {
			size += anyCharacter
		}
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		size += anyCharacter
	case syntax.OpRepeat:
		size *= max(re.Max, re.Min+1)
	default:
	}
	return size
}
