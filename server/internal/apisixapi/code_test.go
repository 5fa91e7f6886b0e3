package apisixapi_test

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestRoutesCanHaveCode(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	s := start(t)
	s.commit(&musterv1.CommitRequest{Group: "default", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: &musterv1.Resource{
		Kind: &musterv1.Resource_CustomPlugin{CustomPlugin: &musterv1.CustomPlugin{
			Id: "own", Source: `return {priority = 7, schema = {type = "object", required = {"tenant"}}, access = function() end}`,
		}},
	}}}}})
	for block := range strings.SplitSeq(`GET /groups/default/apisix/admin/plugins/own
=> 200 /required ["tenant"]

GET /groups/default/apisix/admin/plugins?all=true
=> 200 /own/priority 7

PUT /groups/default/apisix/admin/routes/1
{"uri": "/1", "plugins": {"own": {}}}
=> 400 {"error_msg": ".../plugins/own...tenant..."}

PUT /groups/default/apisix/admin/routes/1
{"uri": "/1", "plugins": {"serverless-post-function": {"functions": ["return function()\n= end"]}}}
=> 400 {"error_msg": "...functions/0...line 2..."}

PUT /groups/default/apisix/admin/routes/1
{"uri": "/1", "plugins": {"own": {"tenant": "a"}, "serverless-post-function": {"functions": ["return function() end"]}}}
=> 201`, "\n\n") {
		s.replay(block)
	}
}
