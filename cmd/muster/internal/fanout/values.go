package fanout

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"

	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/resource"
)

// Lookup returns the value of a variable.
type Lookup = func(name string) (value resource.Variable, found bool)

// Values are the variables of each group.
type Values struct {
	// Order has the ids of the groups as in the file.
	Order   []string
	byGroup map[string]map[string]resource.Variable
	// names are the variables that some group has.
	names map[string]bool
}

// ParseValues reads a YAML or JSON object from group ids to objects of variables. Its errors quote no value,
// which may be a secret.
func ParseValues(data []byte) (Values, error) {
	v := Values{byGroup: map[string]map[string]resource.Variable{}, names: map[string]bool{}}
	var document yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	if err := decoder.Decode(&document); err != nil && !errors.Is(err, io.EOF) {
		return v, err
	}
	if len(document.Content) == 0 || document.Content[0].Kind != yaml.MappingNode || !errors.Is(decoder.Decode(new(yaml.Node)), io.EOF) {
		return v, errors.New("must be one object from group ids to variables, such as `eu: {NODE: 10.0.0.1}`")
	}
	tree := sync.OnceValues(func() (*resource.Value, error) { return readTree(data) })
	for pairs := document.Content[0].Content; len(pairs) > 0; pairs = pairs[2:] {
		id, line := pairs[0].Value, pairs[0].Line
		if v.byGroup[id] != nil {
			return v, fmt.Errorf("line %d: group %s appears twice", line, id)
		}
		var variables map[string]yaml.Node
		if pairs[1].Decode(&variables) != nil {
			return v, fmt.Errorf("line %d: group %s must have an object with each variable once", line, id)
		}
		v.Order, v.byGroup[id] = append(v.Order, id), map[string]resource.Variable{}
		for _, name := range slices.Sorted(maps.Keys(variables)) {
			value := variables[name]
			if value.Alias != nil {
				value = *value.Alias
			}
			variable := resource.Variable{Quoted: value.Style != 0 && value.ShortTag() == "!!str"}
			switch {
			case value.ShortTag() == "!!null":
				return v, fmt.Errorf(`line %d: %s of group %s has no value; write "" for an empty one`, line, name, id)
			case value.Kind != yaml.ScalarNode:
				root, err := tree()
				if err != nil {
					return v, err
				}
				variable.Structure = member(member(root, id), name)
			case value.Decode(&variable.Text) != nil:
				return v, fmt.Errorf("line %d: %s of group %s does not match its YAML tag", line, name, id)
			}
			v.byGroup[id][name], v.names[name] = variable, true
		}
	}
	return v, nil
}

// readTree reads a file with the rules and limits of the files that its lists and objects become part of.
func readTree(data []byte) (*resource.Value, error) {
	documents, problems := resource.Decoder{}.Documents("", data)
	if len(problems) > 0 {
		return nil, fmt.Errorf("line %d: %s", problems[0].Line, problems[0].Message)
	}
	return documents[0], nil
}

// member returns the value of an object's member, or a null.
func member(object *resource.Value, name string) *resource.Value {
	members, _ := object.Data.([]resource.Member)
	if i := slices.IndexFunc(members, func(m resource.Member) bool { return m.Name == name }); i >= 0 {
		return members[i].Value
	}
	return &resource.Value{}
}

// Of returns the variables of a group, or false if the file lacks the group. env, which may be nil, supplies only
// variables that no group has, so that it cannot hide a forgotten value.
func (v Values) Of(group string, env func(name string) (string, bool)) (Lookup, bool) {
	own, listed := v.byGroup[group]
	return func(name string) (resource.Variable, bool) {
		if !v.names[name] && env != nil {
			text, found := env(name)
			return resource.Variable{Text: text}, found
		}
		value, found := own[name]
		return value, found
	}, listed
}

// Names returns the names of a group's variables, sorted.
func (v Values) Names(group string) []string { return slices.Sorted(maps.Keys(v.byGroup[group])) }
