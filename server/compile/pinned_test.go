package compile

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

func checkPinned(t *testing.T, texts map[string][]byte, pins map[string]string, why string) {
	t.Helper()
	for name, text := range texts {
		sum := sha256.Sum256(text)
		if got := fmt.Sprintf("%x", sum[:8]); got != pins[name] {
			t.Errorf("%q: %q, // is pinned as %q\n%s", name, got, pins[name], why)
		}
	}
}

func TestPinned_WhatGatewaysImplementInGo(t *testing.T) {
	texts := map[string][]byte{"the trace sampler": marshal(sampled()), "the filter for untraced routes": marshal(untracingRouter())}
	files, err := filepath.Glob("plugin/*.lua")
	if err != nil || len(files) == 0 {
		t.Fatalf("no scripts: %v", err)
	}
	for _, file := range files {
		if texts[filepath.Base(file)], err = os.ReadFile(file); err != nil {
			t.Fatal(err)
		}
	}
	checkPinned(t, texts, map[string]string{
		"cookie.lua":                     "c2f025833cdab2cb",
		"csrf.lua":                       "2956ce85a7a45c90",
		"forward_auth.lua":               "e802ad73c1c65adc",
		"forward_auth_readings.lua":      "cb1fbf35119fe90e",
		"json.lua":                       "352077f0eca4082e",
		"jwt_base64.lua":                 "847a9bcc78879ebb",
		"jwt_payload.lua":                "d4e7ebc79beda2ba",
		"jwt_signature.lua":              "5b0e185d9086e37f",
		"jwt_token.lua":                  "2ea2ac892542102a",
		"key_auth_hide.lua":              "7fe3e2c338d80cc5",
		"limit_text.lua":                 "5ebc46d43f23c304",
		"loggers.lua":                    "d9181951707c30ec",
		"new_method.lua":                 "6d535d81e2cba8eb",
		"openid_userinfo.lua":            "950002593c66db9e",
		"responses.lua":                  "860ad680bf861d48",
		"responses_of_rules.lua":         "507fa620fdab1736",
		"sha256.lua":                     "9fdb8b02ad334bb9",
		"slashes.lua":                    "1036a74e915806b9",
		"the filter for untraced routes": "4efe128a58287b6f",
		"the trace sampler":              "a9fa3280195544fc",
	}, `The embedded gateway runs no Lua and no CEL. It rejects a script with an unknown text, and recognizes a sampler or
filter by its name. The previous release's gateway must accept what is compiled. So put a fix into dataplane/gateway and
into Envoy's view, as plugin/envoy does, and add the new text to scriptDigests. The next release can then compile it.`)
}

func TestPinned_Expressions(t *testing.T) {
	texts := map[string][]byte{}
	for name, text := range map[string]string{
		"AbortedExpression":          wire.AbortedExpression,
		"AddressExpression":          wire.AddressExpression,
		"AnsweredExpression":         wire.AnsweredExpression,
		"AnyCaseBasicExpression":     wire.AnyCaseBasicExpression,
		"BasicExpression":            wire.BasicExpression,
		"BytewiseHostExpression":     wire.BytewiseHostExpression,
		"BytewiseRefusalText":        wire.BytewiseRefusalText,
		"CheckedPathExpression":      wire.CheckedPathExpression,
		"OtherPortExpression":        wire.OtherPortExpression,
		"RouteChallengeExpression":   wire.RouteChallengeExpression,
		"RouteAddressExpression":     wire.RouteAddressExpression,
		"ChallengeExpression":        wire.ChallengeExpression,
		"CookieExpression":           wire.CookieExpression,
		"FormatNodeStatus":           wire.FormatNodeStatus,
		"HostExpression":             wire.HostExpression,
		"IfHeaderExpression":         wire.IfHeaderExpression,
		"LastForwardedExpression":    wire.LastForwardedExpression,
		"LastSegmentExpression":      wire.LastSegmentExpression,
		"LoggedExpression":           wire.LoggedExpression,
		"LogoutAtProviderExpression": wire.LogoutAtProviderExpression,
		"LogoutExpression":           wire.LogoutExpression,
		"PathExpression":             wire.PathExpression,
		"PlainPathExpression":        wire.PlainPathExpression,
		"PortExpression":             wire.PortExpression,
		"QueryExpression":            wire.QueryExpression,
		"QueryMarkExpression":        wire.QueryMarkExpression,
		"RefusalText":                wire.RefusalText,
		"SchemeExpression":           wire.SchemeExpression,
		"TokenExpression":            wire.TokenExpression,
		"StrictPathExpression":       wire.StrictPathExpression,
		"CharsetExpression":          wire.CharsetExpression,
		"MatchingExtraction":         wire.MatchingExtraction,
		"RefusalChallengeExpression": wire.RefusalChallengeExpression,
		"UnclearKeyExpression":       wire.UnclearKeyExpression,
	} {
		texts[name] = []byte(text)
	}
	checkPinned(t, texts, map[string]string{
		"AbortedExpression":          "22e3e9ecd3dd9515",
		"AddressExpression":          "0c1f27778a0da8dc",
		"AnsweredExpression":         "6c446c59f1d7869f",
		"AnyCaseBasicExpression":     "428f83c83e1ecdb4",
		"BasicExpression":            "c8f5f9a5a3ae6db9",
		"BytewiseHostExpression":     "c1b7a098714fd7d5",
		"BytewiseRefusalText":        "e11143ca3b978612",
		"OtherPortExpression":        "81c04c8ceaf11c64",
		"CheckedPathExpression":      "263098fea77773f1",
		"RouteChallengeExpression":   "6a2006593dfff504",
		"RouteAddressExpression":     "b8cc0b6c3a50daa8",
		"ChallengeExpression":        "be8c257f4f579c59",
		"CookieExpression":           "63345b389865accf",
		"FormatNodeStatus":           "1449f21a0b2c653d",
		"HostExpression":             "0b19f570dfad86e8",
		"IfHeaderExpression":         "361a84cfce6978fa",
		"LastForwardedExpression":    "eba25873c03d505a",
		"LastSegmentExpression":      "068fb9d6d42a0bd8",
		"LoggedExpression":           "20edc9a83e5dbba3",
		"LogoutAtProviderExpression": "5dffbc76edf72220",
		"LogoutExpression":           "33f3cc51b223cce0",
		"PathExpression":             "da7333414f05c98f",
		"PlainPathExpression":        "9f8bf9d94368d897",
		"PortExpression":             "73287021c3231a73",
		"QueryExpression":            "29f5fc40d079d787",
		"QueryMarkExpression":        "20c532361944509f",
		"RefusalText":                "bdcf96b1351cccf8",
		"SchemeExpression":           "cf93754787056bd0",
		"TokenExpression":            "20c65e01ead7e7c1",
		"StrictPathExpression":       "9b0369059990351d",
		"UnclearKeyExpression":       "98fede0dcd415d52",
		"RefusalChallengeExpression": "fe61bb0f258cb7a5",
		"CharsetExpression":          "856fc17a8506bd92",
		"MatchingExtraction":         "3c935e7f5b5179f3",
	}, `The embedded gateway recognizes this CEL expression by its text and runs its own copy in Go. The gateway of
the previous release must accept what is compiled. So keep this text, and add another constant with its own
implementation in dataplane/gateway, which the next release can compile.`)
}

func TestPinned_FiltersThatSubscribe(t *testing.T) {
	texts := map[string][]byte{}
	for _, p := range plugin.All() {
		for _, s := range p.Shared {
			if s.Name == plugin.KeyFilter || s.Name == plugin.LoginFilter {
				texts[s.Name] = marshal(s.Config(true))
			}
		}
	}
	checkPinned(t, texts, map[string]string{
		"key-auth": "5c99f848174ff85b",
		"login":    "8a561299a7ff3522",
	}, `A running Envoy can crash when this ECDS resource changes at an upgrade: see updatable.go.
Publish the new form under another name, for new filter chains.`)
}
