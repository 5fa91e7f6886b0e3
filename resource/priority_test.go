package resource_test

import (
	"math"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestPriority_IsOneExactFieldInTexts(t *testing.T) {
	for text, want := range map[string]struct {
		priority int64
		clamped  int32
	}{
		"-7":                   {-7, -7},
		"2147483647":           {math.MaxInt32, math.MaxInt32},
		"2147483648":           {1 << 31, math.MaxInt32},
		"-2147483649":          {-1<<31 - 1, math.MinInt32},
		"1.2884901888e10":      {6 << 31, math.MaxInt32},
		"1.2345678901235e+17":  {123456789012350000, math.MaxInt32},
		"9007199254740993":     {1<<53 + 1, math.MaxInt32},
		"9007199254740993.0":   {1<<53 + 1, math.MaxInt32},
		"9223372036854775807":  {math.MaxInt64, math.MaxInt32},
		"-9223372036854775808": {math.MinInt64, math.MinInt32},
	} {
		r, _, problems := resource.DecodeObject(musterv1.Kind_KIND_ROUTE, []byte(`{"id": "r", "priority": `+text+`}`))
		file, inFile := resource.DecodeFile("f.yaml", []byte("routes: [{id: r, priority: "+text+"}]"))
		if len(problems)+len(inFile) > 0 {
			t.Fatal(text, problems, inFile)
		}
		for _, route := range []*musterv1.Route{r.GetRoute(), file.Resources[0].GetRoute()} {
			if resource.RoutePriority(route) != want.priority || route.GetPriority() != want.clamped {
				t.Errorf("%s is read as %v", text, route)
			}
		}
		digits := strconv.FormatInt(want.priority, 10)
		if got, err := resource.EncodeObject(r); err != nil || string(got) != `{"id":"r","priority":`+digits+`}` {
			t.Errorf("%s is written as %s, %v", text, got, err)
		}
		if diff := resource.DiffFields(nil, r); len(diff) != 2 || diff[1] != (resource.FieldDiff{Path: "priority", After: digits}) {
			t.Errorf("%s has the diff %v", text, diff)
		}
	}
}

func TestPriority_IsRefusedUnlessExact(t *testing.T) {
	for field, want := range map[string]string{
		`"priority": 9223372036854775808`: "64 bits",
		`"priority": 1e300`:               "64 bits",
		`"priority": 9007199254740993.5`:  "fraction",
		`"priority": "4294967296"`:        "must be an integer",
		`"wide_priority": 4294967296`:     "unknown field",
	} {
		if _, _, problems := resource.DecodeObject(musterv1.Kind_KIND_ROUTE, []byte(`{"id": "r", `+field+`}`)); len(problems) != 1 || !strings.Contains(problems[0].Message, want) {
			t.Errorf("%s: %v, want %q", field, problems, want)
		}
	}
}

func TestNormalize_RemovesAWidePriorityWithoutEffect(t *testing.T) {
	for _, c := range []struct {
		clamped    int32
		wide, want int64
	}{{math.MaxInt32, 1 << 40, 1 << 40}, {5, 1 << 40, 0}, {math.MinInt32, 1 << 40, 0}, {math.MaxInt32, math.MaxInt32, 0}} {
		route := &musterv1.Route{Priority: proto.Int32(c.clamped), WidePriority: c.wide}
		resource.Normalize(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: route}})
		if route.GetPriority() != c.clamped || route.GetWidePriority() != c.want {
			t.Errorf("%+v becomes %v", c, route)
		}
	}
}
