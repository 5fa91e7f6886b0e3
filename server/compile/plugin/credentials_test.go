package plugin

import (
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// APISIX requires both credentials. At level 2 a stored route keeps serving.
func TestKeyAuth_IsNotDroppedBesideAnotherAuthentication(t *testing.T) {
	key := resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: "r"}
	for _, other := range []string{"basic-auth", "jwt-auth"} {
		for _, at := range []level.Level{level.Oldest, level.Newest} {
			configs := Of(key, resource.WhereRoute, map[string]*structpb.Struct{other: {}, "key-auth": {}})
			_, problems := Set().AtLevel(at).CompileRoute(nil, &musterv1.Route{Id: key.ID}, configs)
			if len(problems) != 1 || problems[0].Path != "plugins.key-auth" || problems[0].Warning != (at == level.Oldest) {
				t.Errorf("with %s at level %d: %+v", other, at, problems)
			}
		}
	}
}
