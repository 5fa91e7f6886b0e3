package display

import (
	"strings"
	"testing"
)

func TestSortKey_OrdersNamesForPeople(t *testing.T) {
	ordered := []string{
		"", "0", "2", "10", strings.Repeat("9", 9), "1" + strings.Repeat("0", 9), strings.Repeat("1", 300),
		"api", "api-2", "API-9", "api-010", "api-11", "api-11-a", "api-11-B", "api-b", "api1", "apis", "Zebra", "Ärger",
	}
	for i, name := range ordered[1:] {
		if SortKey(ordered[i]) >= SortKey(name) {
			t.Errorf("%q does not precede %q", ordered[i], name)
		}
	}
	if SortKey("Orders-07") != SortKey("orders-7") {
		t.Error("case or leading zeros change the key")
	}
}
