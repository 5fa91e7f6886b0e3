package fanout

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"go.yaml.in/yaml/v3"
)

// Lookup returns the value of a variable.
type Lookup = func(name string) (value string, found bool)

// Values are the variables of each group.
type Values struct {
	// Order has the ids of the groups as in the file.
	Order   []string
	byGroup map[string]map[string]string
	// names are the variables that some group has.
	names map[string]bool
}

// ParseValues reads a YAML or JSON object from group ids to objects of variables. Its errors quote no value,
// which may be a secret.
func ParseValues(data []byte) (Values, error) {
	v := Values{byGroup: map[string]map[string]string{}, names: map[string]bool{}}
	var document yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	if err := decoder.Decode(&document); err != nil && !errors.Is(err, io.EOF) {
		return v, err
	}
	if len(document.Content) == 0 || document.Content[0].Kind != yaml.MappingNode || !errors.Is(decoder.Decode(new(yaml.Node)), io.EOF) {
		return v, errors.New("must be one object from group ids to variables, such as `eu: {NODE: 10.0.0.1}`")
	}
	for pairs := document.Content[0].Content; len(pairs) > 0; pairs = pairs[2:] {
		id, line := pairs[0].Value, pairs[0].Line
		if v.byGroup[id] != nil {
			return v, fmt.Errorf("line %d: group %s appears twice", line, id)
		}
		var variables map[string]*string
		if pairs[1].Decode(&variables) != nil {
			return v, fmt.Errorf("line %d: group %s must have an object with each variable once, as a text or number", line, id)
		}
		v.Order, v.byGroup[id] = append(v.Order, id), map[string]string{}
		for name, value := range variables {
			if value == nil {
				return v, fmt.Errorf(`line %d: %s of group %s has no value; write "" for an empty one`, line, name, id)
			}
			v.byGroup[id][name], v.names[name] = *value, true
		}
	}
	return v, nil
}

// Of returns the variables of a group, or false if the file lacks the group. env, which may be nil, supplies only
// variables that no group has, so that it cannot hide a forgotten value.
func (v Values) Of(group string, env Lookup) (Lookup, bool) {
	own, listed := v.byGroup[group]
	return func(name string) (string, bool) {
		if !v.names[name] && env != nil {
			return env(name)
		}
		value, found := own[name]
		return value, found
	}, listed
}

// Names returns the names of a group's variables, sorted.
func (v Values) Names(group string) []string { return slices.Sorted(maps.Keys(v.byGroup[group])) }
