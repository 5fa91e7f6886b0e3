package translate_test

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
)

// The translator refuses the fields that the Gateway API's Go types lack. So a field that a newer version of that
// module adds would be ignored, although it may restrict access. This test makes an upgrade look at each.
func TestGatewayAPIFieldsAreReviewed(t *testing.T) {
	seen := map[reflect.Type]bool{}
	var lines []string
	var visit func(reflect.Type)
	visit = func(typ reflect.Type) {
		for typ.Kind() == reflect.Pointer || typ.Kind() == reflect.Slice || typ.Kind() == reflect.Map {
			typ = typ.Elem()
		}
		if typ.Kind() != reflect.Struct || seen[typ] {
			return
		}
		seen[typ] = true
		var names []string
		for field := range typ.Fields() {
			names = append(names, field.Name)
			visit(field.Type)
		}
		lines = append(lines, fmt.Sprintf("%s: %s\n", typ.Name(), strings.Join(names, " ")))
	}
	for _, spec := range []any{
		gatewayv1.GatewaySpec{}, gatewayv1.ListenerSetSpec{}, gatewayv1.BackendTLSPolicySpec{},
		gatewayv1.HTTPRouteSpec{}, gatewayv1.GRPCRouteSpec{}, gatewayv1.TLSRouteSpec{}, gatewayv1.TCPRouteSpec{},
	} {
		visit(reflect.TypeOf(spec))
	}
	slices.Sort(lines)

	const name = "testdata/gateway-api-fields.txt"
	got := strings.Join(lines, "")
	if *rewrite {
		must(0, os.WriteFile(name, []byte(got), 0o644))
	} else if diff := cmp.Diff(string(must(os.ReadFile(name))), got); diff != "" {
		t.Errorf("honour or refuse each new field, and then run with -rewrite (-reviewed +now):\n%s", diff)
	}
}
