package limits

import (
	"regexp"
	"testing"
)

// Alibaba Cloud's clusters read a script's text to find its keys.
func TestScript_NamesItsKeyInEachCall(t *testing.T) {
	calls := regexp.MustCompile(`redis\.p?call\('\w+', ([^,)]+)`).FindAllStringSubmatch(countersScript, -1)
	if len(calls) == 0 {
		t.Fatal("found no calls")
	}
	for _, call := range calls {
		if call[1] != "KEYS[1]" {
			t.Errorf("%s does not name KEYS[1]", call[0])
		}
	}
}
