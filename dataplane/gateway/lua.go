package gateway

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/wire"
)

// scriptDigests holds the SHA-256 of each Lua script that the gateway implements in Go, by its first
// line. No digest is ever removed: old caches still have that text.
var scriptDigests = map[string][]string{
	wire.HideKeysScript:       {"7fe3e2c338d80cc5d92a421fc3dc9520c1a4ae40ae0ae6ec1f54fb8bf7b7915c"},
	wire.ResponsesScript:      {"79fff0ff8d23a7c05821087bd7a370cd07e0ba4f18ffaab0f48385b93ca6eb83", "860ad680bf861d4800a29c2e7b7f04072b949731a9d9d5b7864ec8b89d1da9a4"},
	wire.RulesResponsesScript: {"9762209046b958ff8468e71fd1522a0340d2c4a91317921a18646da928a47737"},
	wire.ForwardAuthScript:    {"934190247b2a8fd998b7b96ea71195c7b48c21dd87637d523167b196d711d6c5", "e802ad73c1c65adc313cecaa59fa6782fd18ead0756c1487a04e04e290f91248", "aae88818ab3bf443a1faf689a2e17929673878df3080f306cc38ffbff95ef6c7"},
	wire.CSRFScript:           {"e5e8ecef786e918c2da931f5a52fd65639809e520a8259ec3240735d635b5439", "40561204558d3bc233815421d3d43ced082e2327a528269e17e9660312898602"},
	wire.LimitTextScript:      {"5ebc46d43f23c304cdf52b6703c6f4991a739c5d01b90f2f472d3c41b4e65d25"},
	wire.TokenScript:          {"4e0f906270da91166de2afc0f37672996c6da5376151b6e817bb5b974cf2e3fc", "7ebf53f051fd1096aa4dd4dbfac2c72b901f40b30318d2d73f37e2bfac37ef55", "c42d8edfccdac74778109994c9b4b967b9164f2b096731d6607bca432a935c57"},
	wire.SignatureScript:      {"c636c0fb36c2ad617cd82b496543766956b813da39e50b16bb5129bc20e01f59", "7778118d34c303ced1548b142818533c2f007e38e4042b322a9a166a7978c2ee", "28242cb696b8e5afbc0ddb5c0ba7c2c08646da927f3b9d6ea825c587f91dc0da"},
	wire.LoggersScript:        {"d9181951707c30ecf55aa0435ebe2a1473b993c5d829e06966e1e45e9592b94a"},
	wire.NewMethodScript:      {"6d535d81e2cba8eb2400a7adb25536637d0c5946206d7a08b5eff58c15f70eba"},
	wire.UserinfoScript:       {"950002593c66db9ef1db3daa55b3d5911651efe7ba33910d2d6bf8e7d6a6d802"},
	wire.SlashesScript:        {"1036a74e915806b953783a2f2c21f9bd50beefcb3ae765a96056d9aad41c6289"},
	wire.MethodScript:         {"d97fbd770507594e5dabb55d4419d007ec66d8c18d08132c740da1e8161e3560"},
}

var errForeignScript = errors.New("no Lua scripts but the compiler's own are supported")

// scriptName returns the first line of a script that the gateway implements, up to the method for
// wire.MethodScript.
func scriptName(source string) (string, error) {
	name, _, _ := strings.Cut(source, "\n")
	if method, ok := strings.CutPrefix(name, wire.MethodScript); ok {
		name = wire.MethodScript
		source = strings.NewReplacer(name+method+"\n", name+"\n", `"`+method+`"`, `""`).Replace(source)
	} else {
		name += "\n"
	}
	want, ok := scriptDigests[name]
	if !ok {
		return "", errForeignScript
	}
	if sum := sha256.Sum256([]byte(source)); !slices.Contains(want, hex.EncodeToString(sum[:])) {
		return "", fmt.Errorf("the Lua script %q differs from the one that this release implements; upgrade the gateway", strings.TrimSpace(name))
	}
	return name, nil
}

// lacksScript reports whether the route has a guard whose script is missing, because the gateway has
// refused the route configuration that brings it.
func (x *exchange) lacksScript() bool {
	for _, filter := range [...]string{wire.CSRF, wire.ForwardAuth, wire.JWTToken} {
		if x.route.metadata[filter] != nil && x.routeConfig.perFilter[filter].override == nil {
			return true
		}
	}
	return false
}
