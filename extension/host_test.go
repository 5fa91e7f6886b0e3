package extension

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/wire"
)

// marker adds its configuration to the query.
type marker struct {
	text   string
	closed atomic.Int32
}

func (m *marker) Request(_ context.Context, r *Request) *Response { r.Query += m.text; return nil }
func (m *marker) Close() error                                    { m.closed.Add(1); return nil }

func markers() *Host {
	h := New(Env{})
	for _, name := range []string{"auth", "check", "limit"} {
		h.Add(Plugin{Name: name, Authenticates: name == "auth", New: func(_ string, text []byte) (any, error) { return &marker{text: string(text)}, nil }})
	}
	return h
}

func configured(t *testing.T, h *Host, plugin, id string) *marker {
	t.Helper()
	if err := h.Configure(plugin, id, []byte(id)); err != nil {
		t.Fatal(err)
	}
	return h.Get(plugin, id).(*marker)
}

func TestSteps_AuthenticationThenGlobalRulesThenTheRoute(t *testing.T) {
	h := markers()
	var steps Steps
	for _, s := range [][3]string{{wire.RouteStep, "limit", "4"}, {wire.GlobalStep, "limit", "2"}, {wire.RouteStep, "check", "3"}, {wire.RouteStep, "auth", "1"}} {
		configured(t, h, s[1], s[2])
		steps, _ = h.WithStep(steps, s[0]+s[1], s[2])
	}
	r := &Request{}
	if steps.Run(t.Context(), r); r.Query != "1234" {
		t.Errorf("the order is %s", r.Query)
	}
	for _, plugin := range []string{"check", "of-a-later-release"} {
		if _, err := h.WithStep(nil, wire.RouteStep+plugin, "unknown"); err == nil {
			t.Errorf("%s without a configuration is passed over", plugin)
		}
	}
}

func TestHost_KeepsOldConfigurationsForAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := markers()
		ctx, stop := context.WithCancel(t.Context())
		go h.Run(ctx)
		removed, replaced, current := configured(t, h, "check", "a"), configured(t, h, "check", "b"), configured(t, h, "check", "b")
		_ = h.Apply(wire.ExtensionSecrets+"check/a", nil)
		closed := func(want [3]int32) {
			t.Helper()
			synctest.Wait()
			if got := [3]int32{removed.closed.Load(), replaced.closed.Load(), current.closed.Load()}; got != want {
				t.Errorf("closed %v times, want %v", got, want)
			}
		}
		time.Sleep(grace - time.Second)
		closed([3]int32{})
		if h.Get("check", "a") != nil || h.Recent("check", "a") != removed {
			t.Error("a removed configuration must be recent, and not current")
		}
		time.Sleep(grace)
		closed([3]int32{1, 1, 0})
		if h.Recent("check", "a") != nil || h.Get("check", "b") != current {
			t.Error("only the current configuration must be left")
		}
		stop()
		closed([3]int32{1, 1, 1})
	})
}

func TestHost_RefusedConfigurationEndsThePreviousStep(t *testing.T) {
	h := New(Env{})
	h.Add(Plugin{Name: "check", New: func(_ string, text []byte) (any, error) {
		if string(text) == "newer" {
			return nil, errors.New("unknown field")
		}
		return &marker{}, nil
	}})
	for _, text := range []string{"known", "newer", "known"} {
		secret, err := proto.Marshal(&tlsv3.Secret{Type: &tlsv3.Secret_GenericSecret{GenericSecret: &tlsv3.GenericSecret{
			Secret: &corev3.DataSource{Specifier: &corev3.DataSource_InlineString{InlineString: text}},
		}}})
		if err != nil {
			t.Fatal(err)
		}
		refused := h.Apply(wire.ExtensionSecrets+"check/a", secret)
		_, missing := h.WithStep(nil, wire.RouteStep+"check", "a")
		if want := text == "newer"; (refused != nil) != want || (missing != nil) != want {
			t.Errorf("%s: Apply returned %v, WithStep %v", text, refused, missing)
		}
	}
}
