package convert_test

import (
	"fmt"
	"math"
	"testing"

	"github.com/musterhq/muster/convert"
	"github.com/musterhq/muster/resource"
)

func TestFiles_KeepAllBitsOfAnApisixRoutesPriority(t *testing.T) {
	for _, want := range []int64{1<<53 + 1, math.MaxInt64, math.MinInt32} {
		result, err := convert.Files([]convert.File{{Name: "route", Data: fmt.Appendf(nil, `{"apiVersion": "apisix.apache.org/v2", "kind": "ApisixRoute", "metadata": {"name": "r"},
 "spec": {"http": [{"name": "a", "priority": %d, "match": {"paths": ["/a"]}, "backends": [{"serviceName": "web", "servicePort": 80}]}]}}`, want)}}, convert.Options{Plugins: lacking{}})
		if err != nil {
			t.Fatal(err)
		}
		var got []int64
		for _, r := range result.Resources {
			if route := r.GetRoute(); route != nil {
				got = append(got, resource.RoutePriority(route))
			}
		}
		if len(got) != 1 || got[0] != want {
			t.Errorf("got the priorities %v, want %d", got, want)
		}
	}
}
