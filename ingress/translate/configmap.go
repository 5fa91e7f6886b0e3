package translate

import (
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/convert"
)

// maxHeaderBytes bounds the names and values that are kept of a ConfigMap because they could be headers. The
// controller holds every ConfigMap of the cluster, since an Ingress may name one at any time.
const maxHeaderBytes = 16 << 10

// trimConfigMap removes the entries that nothing can use. It returns the name of the first, or "".
func trimConfigMap(fields object) (omitted string) {
	delete(fields, "binaryData")
	entries, _ := fields["data"].(object)
	room := maxHeaderBytes
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		value, _ := entries[name].(string)
		switch size := len(name) + len(value); {
		case name == caKey || name == "ca.crl" || name == convert.PluginsKey || convert.IsNginxGuard(name):
		case size <= room && !strings.ContainsAny(value, "\r\n"):
			room -= size
		default:
			delete(entries, name)
			if omitted == "" {
				omitted = name
			}
		}
	}
	return omitted
}

// omittedEntry returns the name of an entry that a ConfigMap has lost to trimConfigMap, or "".
func (t *translator) omittedEntry(namespace, name string) string {
	if o := t.get(Key{"ConfigMap", namespace, name}); o != nil {
		return o.omitted
	}
	return ""
}
