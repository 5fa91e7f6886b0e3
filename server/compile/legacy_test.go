package compile_test

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"strings"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

func TestLevel2_HasNothingThatItsGatewaysRefuse(t *testing.T) {
	const file = `routes: [{id: r, uris: [/r], plugins: {gzip: {}, basic-auth: {}, real-ip: {source: http_x_client}, proxy-rewrite: {method: POST}}, upstream: {nodes: [{host: 10.0.0.1, port: 80}, {host: 10.0.0.2, port: 80, priority: -1}]}}]`
	for _, level := range []uint32{2, 3, 4} {
		s := newStore(t)
		s.apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Level: level}}})
		view, _ := s.commit(stored(t, file))
		_, delta, _ := compile.Full(view)
		var all strings.Builder
		for _, r := range delta.Upsert {
			all.WriteString(strings.ToLower(strings.ReplaceAll(asJSON(t, r), "_", "")))
		}
		for _, newer := range []string{
			"retrypriority", "allowcustommethods", "ignorehttp11upgrade", "request.method.matches", "nohealthyupstream", "uncompressibleresponsecodes", "weakenetag",
			"real-ip-source", "muster.client.claimed", "new-method", "['credentials']", `\\c*`,
		} {
			if has := strings.Contains(all.String(), newer); has != (level == 4) {
				t.Errorf("level %d has %s: %t", level, newer, has)
			}
		}
	}
}

// The digests are those that the gateway of 17f3e78 has. It rejects any other text.
func TestLevel3_HasTheReleasedScriptsExceptForEnvoy(t *testing.T) {
	const file = `routes: [{id: r, uri: /r, upstream: {nodes: []}, plugins: {
		csrf: {key: k}, jwt-auth: {}, forward-auth: {uri: "http://auth.test/"}, response-rewrite: {body: b}}}]`
	released := map[string]string{
		wire.CSRF: "e5e8ecef", wire.ForwardAuth: "93419024", wire.JWTToken: "4e0f9062", wire.JWTSignature: "c636c0fb", wire.Responses: "79fff0ff",
	}
	digest := func(config *routev3.RouteConfiguration, filter string) string {
		lua := &luav3.LuaPerRoute{}
		if err := config.GetTypedPerFilterConfig()[filter].UnmarshalTo(lua); err != nil {
			t.Fatalf("%s: %v", filter, err)
		}
		sum := sha256.Sum256([]byte(lua.GetSourceCode().GetInlineString()))
		return hex.EncodeToString(sum[:4])
	}
	forEnvoy := func(config *routev3.RouteConfiguration) (*routev3.RouteConfiguration, bool) {
		body, err := proto.Marshal(config)
		body, changed := compile.RouteConfigurationForEnvoy(body)
		config = &routev3.RouteConfiguration{}
		if err := errors.Join(err, proto.Unmarshal(body, config)); err != nil {
			t.Fatal(err)
		}
		return config, changed
	}
	current, _ := routingOf(t, 4, file)
	for _, level := range []uint32{2, 3} {
		old, _ := routingOf(t, level, file)
		envoys, _ := forEnvoy(old)
		for filter, want := range released {
			if digest(old, filter) != want || digest(envoys, filter) != digest(current, filter) || digest(current, filter) == want {
				t.Errorf("level %d, %s: compiled as %s, for Envoy %s, at level 4 %s", level, filter, digest(old, filter), digest(envoys, filter), digest(current, filter))
			}
		}
		old.RequestHeadersToRemove = nil
		if _, changed := forEnvoy(old); changed {
			t.Errorf("level %d: the scripts of an older server are replaced", level)
		}
	}
}

func TestListeners_HaveLargerWindowsFromTheLevelOfUploadWindows(t *testing.T) {
	for at, want := range map[level.Level]string{
		level.UploadWindows.Level() - 1: `"initialconnectionwindowsize":1048576,"initialstreamwindowsize":65536`,
		level.UploadWindows.Level():     `"initialconnectionwindowsize":3145728,"initialstreamwindowsize":524288`,
	} {
		view, _ := storeOfLevel(t, uint32(at)).commit([]*musterv1.Resource{certificate("a", "cert")})
		_, delta, _ := compile.Full(view)
		var all strings.Builder
		for _, r := range delta.Upsert {
			all.WriteString(strings.ToLower(strings.NewReplacer("_", "", " ", "", "\n", "").Replace(asJSON(t, r))))
		}
		if n := strings.Count(all.String(), want); n < 2 || n != strings.Count(all.String(), "initialstreamwindowsize") {
			t.Errorf("level %s: %d connection managers have %s", at, n, want)
		}
	}
}
