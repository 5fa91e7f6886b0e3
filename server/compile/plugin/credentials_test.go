package plugin

import (
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// APISIX requires both credentials.
func TestKeyAuth_IsNotDroppedBesideAnotherAuthentication(t *testing.T) {
	key := resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: "r"}
	for _, other := range []string{"basic-auth", "jwt-auth"} {
		configs := Of(key, resource.WhereRoute, map[string]*structpb.Struct{other: {}, "key-auth": {}})
		_, problems := Set().CompileRoute(nil, &musterv1.Route{Id: key.ID}, configs)
		if len(problems) != 1 || problems[0].Path != "plugins.key-auth" || problems[0].Warning {
			t.Errorf("with %s: %+v", other, problems)
		}
	}
}
