package plugins

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/internal/catalog"
)

const formType = "application/x-www-form-urlencoded"

type validation struct {
	bodyLimit
	decoding
	HeaderSchema any    `json:"header_schema"`
	BodySchema   any    `json:"body_schema"`
	Status       int    `json:"rejected_code"`
	Message      string `json:"rejected_msg"`
	FillDefaults bool   `json:"fill_defaults"`
	BareFields   bool   `json:"bare_fields"`

	ofHeaders, ofBody *jsonschema.Schema
	spellings         map[string][]string // of the headers that the schema names, by lower case
}

func (p *validation) prepare() (err error) {
	p.spellings = map[string][]string{}
	p.noteNames(p.HeaderSchema, false)
	if p.ofHeaders, err = settings.CompileSchema(p.HeaderSchema); err == nil {
		p.ofBody, err = settings.CompileSchema(p.BodySchema)
	}
	return err
}

// noteNames finds how a schema spells headers. names reports whether the part's keys or texts are names.
func (p *validation) noteNames(part any, names bool) {
	switch part := part.(type) {
	case string:
		if lower := strings.ToLower(part); names {
			p.spellings[lower] = append(p.spellings[lower], part)
		}
	case []any:
		for _, item := range part {
			p.noteNames(item, names)
		}
	case map[string]any:
		for key, value := range part {
			p.noteNames(key, names)
			_, isList := value.([]any)
			p.noteNames(value, names && isList || !names && (key == "properties" || key == "required" || strings.HasPrefix(key, "dependen")))
		}
	}
}

func (p *validation) Request(ctx context.Context, r *extension.Request) *extension.Response {
	err := p.checkHeaders(r)
	if err == nil && p.ofBody != nil {
		body, refusal := p.body(r)
		if refusal != nil {
			return refusal
		}
		err = p.inTurn(ctx, r, body, func() error { return settings.FirstFault(p.checkBody(r, body)) })
	}
	if errors.Is(err, extension.ErrTooLarge) {
		return extension.Unreadable(err)
	}
	if err != nil {
		return extension.Text(p.Status, cmp.Or(p.Message, settings.FirstFault(err).Error()))
	}
	return nil
}

func (p *validation) checkHeaders(r *extension.Request) error {
	if p.ofHeaders == nil {
		return nil
	}
	headers := headersOf(r)
	for lower, spellings := range p.spellings {
		if value, given := headers[lower]; given {
			delete(headers, lower)
			for _, name := range spellings {
				headers[name] = value
			}
		}
	}
	return p.ofHeaders.Validate(headers)
}

func (p *validation) checkBody(r *extension.Request, body []byte) error {
	switch contentType := strings.Join(r.Header["Content-Type"], ","); {
	case len(body) == 0:
		return errors.New("the request has no body")
	case strings.Contains(contentType, ","):
		return errors.New("the request has several content types")
	case strings.HasPrefix(strings.ToLower(contentType), formType):
		return p.checkForm(contentType, body)
	case !json.Valid(body):
		return errors.New("the body is not JSON")
	}
	d := json.NewDecoder(bytes.NewReader(body))
	d.UseNumber()
	value, err := strictValue(d, 0)
	if err != nil {
		return err
	}
	filled := p.FillDefaults && settings.FillDefaults(value, p.ofBody)
	if err := p.ofBody.Validate(value); err != nil || !filled {
		return err
	}
	r.SetBody([]byte(textOf(value)))
	return nil
}

// checkForm refuses what an upstream could read as JSON: some go by the end of the type or ignore it,
// and some stop after the first value.
func (p *validation) checkForm(contentType string, body []byte) error {
	switch media, _, _ := strings.Cut(contentType, ";"); {
	case !strings.EqualFold(strings.Trim(media, " \t"), formType):
		return errors.New("the content type only resembles that of a form")
	case json.Valid(body), bytes.HasPrefix(bytes.TrimLeft(body, "\ufeff \t\r\n"), []byte("{")):
		return errors.New("the form looks like JSON")
	case !p.BareFields:
		return p.ofBody.Validate(argumentsOf(string(body)))
	}
	return p.ofBody.Validate(formOf(string(body)))
}

// formOf reads a form as APISIX does, where a name without = has the value true.
func formOf(body string) map[string]any {
	lists := map[string][]any{}
	for field := range strings.SplitSeq(body, "&") {
		for name, text := range catalog.Arguments(field) {
			var value any = text
			if !strings.Contains(field, "=") {
				value = true
			}
			lists[name] = append(lists[name], value)
		}
	}
	form := make(map[string]any, len(lists))
	for name, list := range lists {
		if form[name] = list; len(list) == 1 {
			form[name] = list[0]
		}
	}
	return form
}

// Bounds on what makes validating expensive. Numbers are compared exactly, so 1e999999 has a million digits.
const maxDepth, maxDigits, maxExponent = 128, 400, 3

// strictValue decodes valid JSON. It refuses a name that stands twice: the upstream might take the value
// that was not checked.
func strictValue(d *json.Decoder, depth int) (any, error) {
	token, err := d.Token()
	if n, ok := token.(json.Number); ok {
		if e := strings.IndexAny(string(n), "eE"); len(n) > maxDigits || e >= 0 && len(strings.TrimLeft(string(n[e+1:]), "+-")) > maxExponent {
			return nil, errors.New("a number is too long")
		}
	}
	opening, nested := token.(json.Delim)
	if !nested {
		return token, err
	}
	if depth == maxDepth {
		return nil, errors.New("the body is nested too deeply")
	}
	items := []any{} // of an object: names and values in turn
	for d.More() {
		item, err := strictValue(d, depth+1)
		if err != nil {
			return nil, err
		}
		items = append(items, item)
	}
	if _, err := d.Token(); err != nil || opening == '[' {
		return items, err
	}
	object := make(map[string]any, len(items)/2)
	for i := 0; i < len(items); i += 2 {
		name := items[i].(string)
		if _, twice := object[name]; twice {
			return nil, fmt.Errorf("the name %q stands twice", name)
		}
		object[name] = items[i+1]
	}
	return object, nil
}
