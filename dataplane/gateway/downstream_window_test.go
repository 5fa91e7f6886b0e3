package gateway

import (
	"testing"

	"golang.org/x/net/http2"

	"github.com/musterhq/muster/internal/testwait"
)

func TestServe_HTTP2ClientMaySendHalfAMegabyteAhead(t *testing.T) {
	c := sizedNode(t).dial().http2()
	stream, connection := uint32(0), uint32(65535) // RFC 9113, 6.9.2
	for stream == 0 || connection == 65535 {
		switch frame, err := c.ReadFrame(); f := frame.(type) {
		case nil:
			t.Fatal(err)
		case *http2.SettingsFrame:
			size, _ := f.Value(http2.SettingInitialWindowSize)
			stream += size
		case *http2.WindowUpdateFrame:
			connection += f.Increment
		}
	}
	if stream != 512<<10 || connection != 3<<20 {
		t.Errorf("a stream has %d bytes, and the connection %d", stream, connection)
	}
}

func TestAdmission_ChargesTheWindowsOfOpenBodies(t *testing.T) {
	resources, arrived, release := heldNode(t)
	l := limitedLab(t, func(a *admission) { a.maxMemory = 100 << 20 }, resources...)
	a, c := l.gw.admission, l.dial().http2()
	wantWindows := func(requests int, windows int64) {
		t.Helper()
		testwait.Until(t, "the windows are charged", func() bool {
			rest := a.charged.Load() - connectionCost - int64(requests)*(requestCost+uploadCost) - windows
			return rest >= 0 && rest < 32<<10 // heads, and the first bytes of bodies
		})
	}
	c.request(1, "/held", 50<<10)
	<-arrived
	wantWindows(1, 50<<10)
	c.request(3, "/held", -1)
	<-arrived
	wantWindows(2, 50<<10+streamWindow)
	if err := c.WriteData(3, true, nil); err != nil {
		t.Fatal(err)
	}
	wantWindows(2, 50<<10)
	for i := range uint32(8) {
		c.request(5+2*i, "/held", -1)
		<-arrived
	}
	wantWindows(10, connectionWindow)
	release()
	_ = c.Close()
	l.wantNothingCharged()
}

func TestAdmission_RefusesAnUploadWhoseWindowDoesNotFit(t *testing.T) {
	resources, _, _ := heldNode(t)
	l := limitedLab(t, func(a *admission) { a.maxMemory = streamWindow }, resources...)
	c := l.dial().http2()
	c.request(1, "/", 0)
	c.want("200")
	c.request(3, "/", -1)
	c.want("503")
	l.wantShortage(memory)
	_ = c.Close()
	l.wantNothingCharged()
}
