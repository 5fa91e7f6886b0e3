package convert

import "regexp"

// kongReference matches what decK, Kong or a template engine replaces by a value.
var kongReference = regexp.MustCompile(`\{vault://[^}]*\}?|\$?\{\{.*\}\}|\$\{\w+(:?[-=?][^}]*)?\}|^\$([A-Z][A-Z0-9]+|\w*_\w*)$`)

// bareVariable matches a value that is one environment variable without braces, as in files that a shell script completes.
var bareVariable = regexp.MustCompile(`^\$([A-Z][A-Z0-9_]+)$`)

// environment finds variables, and remembers their values, so that a password such as $HOME is not substituted again.
type environment struct {
	find  func(name string) (value string, found bool)
	given map[string]bool
}

func (e *environment) lookUp(name string) (value string, found bool) {
	value, found = e.find(name)
	e.given[value] = true
	return value, found
}

// substituteVariables replaces the values that are wholly $NAME. A variable that is unset or empty stays a reference, so that
// nothing gets an empty key. Within a longer text a $ is left alone, since passwords and regular expressions have it.
func (k *kong) substituteVariables(v *value) {
	switch data := v.data.(type) {
	case string:
		if m := bareVariable.FindStringSubmatch(data); m != nil && k.env != nil && !k.env.given[data] {
			if text, _ := k.env.lookUp(m[1]); text != "" {
				v.data = text
			}
		}
	case []*value:
		for _, item := range data {
			k.substituteVariables(item)
		}
	case []member:
		for _, m := range data {
			k.substituteVariables(m.value)
		}
	}
}

// referenceHint says how to resolve a text that kongReference matches. It does not quote the text, which may be a password.
func (k *kong) referenceHint(text string) string {
	switch {
	case k.env == nil:
		return "--env substitutes environment variables; replace other references with their values"
	case k.env.given[text]:
		return "the variable's value looks like a reference itself; add the value after the conversion"
	case bareVariable.MatchString(text):
		return "export this environment variable; it is not set, or empty"
	}
	return "replace it with its value; --env substitutes only ${NAME}, ${{ env \"NAME\" }} and a value that is wholly $NAME"
}

// references reports and visits the strings in a value that Kong, decK or a script would have replaced.
func (k *kong) references(v *value, visit func(*value)) {
	if v == nil {
		return
	}
	if text, _ := v.data.(string); kongReference.MatchString(text) && !v.invalid() {
		k.left(v, "is a reference, which is not resolved", k.referenceHint(text))
		visit(v)
	}
	items, _ := v.data.([]*value)
	for _, item := range items {
		k.references(item, visit)
	}
	for _, m := range v.fields() {
		k.references(m.value, visit)
	}
}
