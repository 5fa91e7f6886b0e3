package wire

import (
	"strconv"
	"strings"
)

// Several global rules can have one plugin. Envoy keeps one value for each key of a call's metadata and of a script's
// filter_context, so there each rule names another instance of the plugin.

// Instance returns the key of a plugin's instance. The first, 0, has the name of the plugin.
func Instance(plugin string, n int) string {
	if n == 0 {
		return plugin
	}
	return plugin + "." + strconv.Itoa(n)
}

// CutInstance is the inverse of [Instance].
func CutInstance(key string) (plugin string, n int) {
	plugin, number, found := strings.Cut(key, ".")
	if !found {
		return key, 0
	}
	n, err := strconv.Atoi(number)
	if err != nil {
		return key, 0
	}
	return plugin, n
}
