package settings

import (
	"errors"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// HMACKeys is the plugin whose configurations are the credentials of hmac-auth.
const HMACKeys = "hmac-keys"

// HMACKey is one of them.
type HMACKey struct{ Consumer, Secret string }

// HMACKeyID returns the id of the configuration for a key_id, which may be any text.
func HMACKeyID(keyID string) string { return url.QueryEscape(keyID) }

// Filter is a replacement in the body of a response.
type Filter struct{ Regex, Replace, Scope, Options string }

// Compile returns the expression with its options.
func (f Filter) Compile() (*regexp.Regexp, error) {
	expression := f.Regex
	for _, flag := range "ims" {
		if strings.ContainsRune(f.Options, flag) {
			expression = "(?" + string(flag) + ")" + expression
		}
	}
	return regexp.Compile(expression)
}

// CompileSchema compiles a decoded JSON Schema, and returns nil for nil. It follows no reference to a
// file or a URL.
func CompileSchema(schema any) (*jsonschema.Schema, error) {
	if schema == nil {
		return nil, nil
	}
	const name = "muster:///schema"
	c := jsonschema.NewCompiler()
	c.DefaultDraft(jsonschema.Draft7)
	c.UseLoader(jsonschema.SchemeURLLoader{})
	if err := c.AddResource(name, schema); err != nil {
		return nil, err
	}
	compiled, err := c.Compile(name)
	if invalid, ok := errors.AsType[*jsonschema.SchemaValidationError](err); ok {
		err = FirstFault(invalid.Err)
	}
	replaceItems(compiled, map[*jsonschema.Schema]bool{})
	return compiled, err
}

// FirstFault returns one of the faults that a validation found, in one line.
func FirstFault(err error) error {
	fault, ok := errors.AsType[*jsonschema.ValidationError](err)
	if !ok {
		return err
	}
	for len(fault.Causes) > 0 {
		fault = slices.MinFunc(fault.Causes, func(a, b *jsonschema.ValidationError) int {
			return slices.Compare(a.InstanceLocation, b.InstanceLocation)
		})
	}
	return errors.New(strings.TrimPrefix(fault.Error(), "at '': "))
}
