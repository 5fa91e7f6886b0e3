package guard_test

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/guard"
)

func setOf(plugin string, lists ...string) guard.Set {
	config := &structpb.Struct{Fields: map[string]*structpb.Value{}}
	for _, list := range lists {
		config.Fields[list] = structpb.NewListValue(&structpb.ListValue{Values: []*structpb.Value{structpb.NewStringValue("x")}})
	}
	return guard.Set{plugin: config}
}

// The fields are those of APISIX's schemas.
func TestSet_ADenyListIsNoAllowList(t *testing.T) {
	for _, c := range [][3]string{
		{"ip-restriction", "whitelist", "blacklist"},
		{"referer-restriction", "whitelist", "blacklist"},
		{"consumer-restriction", "whitelist", "blacklist"},
		{"consumer-restriction", "whitelist", "allowed_by_methods"},
		{"ua-restriction", "allowlist", "denylist"},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			allow, deny, both := setOf(c[0], c[1]), setOf(c[0], c[2]), setOf(c[0], c[1], c[2])
			want := []string{"the allow list of " + c[0]}
			for _, got := range [][]string{allow.Without(deny), both.Without(deny, nil), allow.AvoidedBy(deny, nil), allow.AvoidedBy(deny, deny)} {
				if !slices.Equal(got, want) {
					t.Errorf("got %q, want %q", got, want)
				}
			}
			together := setOf(c[0], c[1])
			together.Add(deny)
			if got := slices.Concat(deny.Without(allow), allow.Without(both), allow.Without(deny, allow), allow.Without(together),
				deny.AvoidedBy(allow, nil), allow.AvoidedBy(deny, allow)); len(got) > 0 {
				t.Errorf("nothing is lost, but got %q", got)
			}
			if allow.Like(deny) || !allow.Like(both) {
				t.Error("Like disagrees with AvoidedBy")
			}
		})
	}
}
