package gateway

import (
	"io"
	"net"
	"testing"
	"time"
)

func TestProbe_ConnectionEndsWithItsHost(t *testing.T) {
	for _, codec := range []string{"HTTP1", "HTTP2"} {
		t.Run(codec, func(t *testing.T) {
			frozen, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer frozen.Close()
			check := settings(`{"healthChecks":[{"timeout":"600s","interval":"1s","unhealthyThreshold":1,"healthyThreshold":1,` +
				`"httpHealthCheck":{"path":"/","codecClientType":"` + codec + `"}}]}`)
			l := newLab(t, res("c", clusterOf("c", check)), assignmentOf("c"))
			l.apply(assignmentOf("c", frozen.Addr().String()))
			probe, err := frozen.Accept()
			if err != nil {
				t.Fatal(err)
			}
			defer probe.Close()
			_ = probe.SetDeadline(time.Now().Add(time.Minute))
			if _, err := probe.Read(make([]byte, 1)); err != nil {
				t.Fatal(err)
			}
			l.apply(assignmentOf("c"))
			if _, err := io.Copy(io.Discard, probe); err != nil {
				t.Errorf("the probe's connection stays open: %v", err)
			}
		})
	}
}
