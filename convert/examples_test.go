package convert

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testmanifests"
)

// The controller is compared with this package on the examples, so what has none is not tested in a cluster.
func TestExamples_CoverEachConvertedAnnotationAndFilter(t *testing.T) {
	examples, err := json.Marshal(testmanifests.Sets(t, ".."))
	if err != nil {
		t.Fatal(err)
	}
	var wanted []string
	for _, g := range annotationTable {
		for _, row := range g.rows {
			if row.treatment > guarding {
				continue
			}
			for name := range strings.FieldsSeq(row.names) {
				wanted = append(wanted, g.domains[0]+"/"+name)
			}
		}
	}
	filters := strings.Fields("RequestHeaderModifier ResponseHeaderModifier RequestRedirect URLRewrite CORS RequestMirror ExtensionRef")
	for _, name := range slices.Concat(wanted, filters) {
		if !strings.Contains(string(examples), `"`+name+`"`) {
			t.Errorf("%s has no example in testdata or among the behaviour cases", name)
		}
	}
}
