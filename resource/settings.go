package resource

import "strings"

// Setting is a field of a settings file.
type Setting struct {
	Key string
	// Value is the field's text, number or boolean as text, of a list all of them,
	// joined by commas.
	Value string
	// Line is where the field stands.
	Line int
}

// DecodeSettings reads a file that is one object of texts, numbers, booleans and
// lists of these, in YAML or JSON. Fields that are null are left out; see [NullSettings].
func DecodeSettings(name string, data []byte) ([]Setting, Problems) {
	src, failure := parseSource(name, data, maxObjectSize)
	if failure != nil {
		return nil, src.failed(failure)
	}
	d := &decoder{src: src}
	root := src.root
	if root.kind == nullNode {
		return nil, nil
	}
	if root.kind != mapNode {
		d.mismatch(nil, root, "an object", false)
		return nil, d.finish()
	}
	var settings []Setting
	seen := map[string]bool{}
	for _, f := range root.fields {
		at := &cursor{seg: shownSegment(f.key)}
		if seen[f.key] {
			d.report(at, f.at, CodeDuplicate, "duplicate setting", "remove one")
		}
		seen[f.key] = true
		values := []*node{f.value}
		if f.value.kind == listNode {
			values = f.value.items
		}
		texts := make([]string, 0, len(values))
		for _, value := range values {
			if !value.isScalar() {
				d.report(at, f.at, CodeType, "a setting is a single value, or a list of them", settingHint(value))
				break
			}
			texts = append(texts, value.literal())
		}
		if f.value.kind != nullNode {
			settings = append(settings, Setting{Key: f.key, Value: strings.Join(texts, ","), Line: int(f.at.line)})
		}
	}
	return settings, d.finish()
}

// settingHint names the accepted form for a value that is not a scalar. It quotes nothing of the value, which may be a secret.
func settingHint(value *node) string {
	if value.kind == mapNode {
		return "settings do not nest; write labels as [zone=north, rack=b]"
	}
	return ""
}

// NullSettings returns the fields without a value in a file that [DecodeSettings] accepts.
func NullSettings(data []byte) (settings []Setting) {
	src, failure := parseSource("", data, maxObjectSize)
	if failure != nil {
		return nil
	}
	for _, f := range src.root.fields {
		if f.value.kind == nullNode {
			settings = append(settings, Setting{Key: f.key, Line: int(f.at.line)})
		}
	}
	return settings
}

// literal returns a scalar as text.
func (n *node) literal() string {
	if n.kind == boolNode {
		return string(appendJSON(nil, n))
	}
	return n.text
}

// SettingItems returns the items of one list in a file that [DecodeSettings] accepts, for items that
// may contain commas. A single value is a list of one.
func SettingItems(data []byte, key string) (items []string) {
	src, failure := parseSource("", data, maxObjectSize)
	if failure != nil {
		return nil
	}
	for _, f := range src.root.fields {
		if f.key != key || f.value.kind == nullNode {
			continue
		}
		if f.value.isScalar() {
			return []string{f.value.literal()}
		}
		for _, item := range f.value.items {
			items = append(items, item.literal())
		}
	}
	return items
}
