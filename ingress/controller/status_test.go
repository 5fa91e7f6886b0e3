package controller

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestReporter_AWaitForDataPlanesHasAReasonOfItsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Config{})
		r.server.lag = 1
		r.namespace("a")
		r.inform(ingress("a", "shop", "shop.test", "/", "nginx.ingress.kubernetes.io/enable-opentelemetry: 'true'", ""))
		r.work()
		time.Sleep(patience)
		r.work()
		events := r.kube.events["shop"]
		if !strings.HasPrefix(events, "Pending the data plane envoy has not acknowledged") || !strings.Contains(events, "\nNotServed ") {
			t.Errorf("Events:\n%s", events)
		}
	})
}
