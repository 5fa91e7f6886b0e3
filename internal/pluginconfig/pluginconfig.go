package pluginconfig

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// strictField marks a configuration in which every field has an effect.
const strictField = "_strict"

// Encode returns a configuration as JSON, marked if it is an object with fields. The value must be
// one that encoding/json can encode.
func Encode(config any) []byte {
	text, _ := json.Marshal(config) // see above
	if rest, ok := bytes.CutPrefix(text, []byte(`{"`)); ok {
		return append([]byte(`{"`+strictField+`":true,"`), rest...)
	}
	return text
}

// Decode decodes a JSON object into each of the targets. In a marked one, each field must be known
// to a target or be listed in ignored.
func Decode(text []byte, ignored []string, targets ...any) error {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(text, &fields); err != nil {
		return err
	}
	for _, target := range targets {
		if err := json.Unmarshal(text, target); err != nil {
			return err
		}
	}
	if fields[strictField] == nil {
		return nil
	}
	maps.DeleteFunc(fields, func(name string, _ json.RawMessage) bool {
		return name == strictField || slices.Contains(ignored, name)
	})
	if len(targets) == 1 && decodeStrictly(fields, targets[0]) == nil {
		return nil // a decoder for each field would take a tenth of a gateway's start
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if err := known(name, fields[name], targets); err != nil {
			return err
		}
	}
	return nil
}

// known returns an error unless a target knows a field and all fields below it.
func known(name string, value json.RawMessage, targets []any) error {
	path := name
	for _, target := range targets {
		err := decodeStrictly(map[string]json.RawMessage{name: value}, target)
		if err == nil {
			return nil
		}
		if inner := strings.Trim(strings.TrimPrefix(err.Error(), "json: unknown field "), `"`); inner != name {
			path = name + "." + inner
		}
	}
	return fmt.Errorf("this release does not know the field %q; upgrade the data plane", path)
}

// decodeStrictly decodes fields into a target, which must know all of them.
func decodeStrictly(fields map[string]json.RawMessage, target any) error {
	text, err := json.Marshal(fields)
	if err != nil {
		return err
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	return d.Decode(target)
}
