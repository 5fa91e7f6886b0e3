package plugin

import (
	_ "embed" // the script

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	"google.golang.org/protobuf/proto"
)

// userinfoFilter changes the alphabet of X-Userinfo. Only a script can: Envoy's expressions cannot replace each
// occurrence of a character.
const userinfoFilter = "openid-userinfo"

//go:embed openid_userinfo.lua
var userinfoScript string // begins with wire.UserinfoScript

// userinfoEncoder has the script only in groups with the plugin, so that other Envoys keep no Lua states for it.
func userinfoEncoder(name string) Shared {
	return Shared{Name: name, Config: func(used bool) proto.Message {
		filter := scripted()
		if used {
			filter.DefaultSourceCode = &corev3.DataSource{Specifier: &corev3.DataSource_InlineString{InlineString: userinfoScript}}
		}
		return filter
	}}
}

// forwardClaims has the verified claims written to X-Userinfo, or to package extension, which writes that header after its checks.
func (c openIDConfig) forwardClaims(out *Output, config Config, provider *jwtv3.JwtProvider) {
	switch {
	case c.needed():
		provider.ForwardPayloadHeader, provider.PadForwardPayloadHeader = c.callChecks(out, config), true
	case c.Userinfo:
		provider.ForwardPayloadHeader, provider.PadForwardPayloadHeader = "x-userinfo", true
		out.enable(userinfoFilter, nil)
	}
}
