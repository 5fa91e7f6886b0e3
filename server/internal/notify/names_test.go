package notify

import (
	"strings"
	"testing"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestNotifier_NamesRefusedObjects(t *testing.T) {
	inWorld(t, func(w *world) {
		id := resource.GeneratedID("orders")
		route := &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Id: id, Name: "orders"}}}
		w.do(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
			Group: "g", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: route}}},
		}}})
		refused := refusal(id, 1, 1)
		refused.Refusal.Detail = "route/" + id + " is invalid"
		w.refuse(refused)
		e := w.expect(time.Minute, "refused")[0]
		if !strings.Contains(e.Text, "`route/orders` of r1 by `ann`: `route/orders is invalid`") || e.Refusals[0].Object != "route/"+id {
			t.Errorf("got %+v", e)
		}
	})
}
