package node

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// maxLabels is the number of labels that a data plane can have.
const maxLabels = 16

// word matches a key or value. It excludes the characters that separate the parts of a rollout plan.
var word = regexp.MustCompile(`^[0-9A-Za-z][0-9A-Za-z_./-]{0,62}$`)

// CheckLabels returns an error if there are too many labels or one is invalid.
func CheckLabels(labels map[string]string) error {
	if len(labels) > maxLabels {
		return fmt.Errorf("%d labels: a data plane can have at most %d", len(labels), maxLabels)
	}
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if !word.MatchString(key) || !word.MatchString(labels[key]) {
			return fmt.Errorf("label %.130q: keys and values have 1 to 63 letters, digits and _ . / -, and begin with a letter or digit", key+"="+labels[key])
		}
	}
	return nil
}

// ParseLabels reads labels that are written as KEY=VALUE.
func ParseLabels(pairs []string) (map[string]string, error) {
	labels := map[string]string{}
	for _, pair := range pairs {
		key, value, ok := strings.Cut(pair, "=")
		if !ok {
			return nil, fmt.Errorf("label %q: write KEY=VALUE", pair)
		}
		if _, repeated := labels[key]; repeated {
			return nil, fmt.Errorf("label %q: the key is given twice", pair)
		}
		labels[key] = value
	}
	return labels, CheckLabels(labels)
}

// SanitizeLabels returns reported labels if they are valid, and else none.
func SanitizeLabels(labels map[string]string) map[string]string {
	if len(labels) == 0 || CheckLabels(labels) != nil {
		return nil
	}
	return labels
}

// LabelMetadata returns labels as a value of node metadata.
func LabelMetadata(labels map[string]string) map[string]any {
	values := make(map[string]any, len(labels))
	for key, value := range labels {
		values[key] = value
	}
	return values
}
