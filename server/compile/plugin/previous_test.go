package plugin

import (
	"os"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
)

func TestUseCurrentScripts_ReplacesOnlyTheOldOnes(t *testing.T) {
	cached := func(name string) string {
		text, err := os.ReadFile("testdata/cached_scripts/" + name + ".lua")
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	for old, want := range map[string]string{
		cached("csrf") + sha256Script:                                 csrfSource(),
		cached("forward_auth"):                                        forwardAuthScript,
		cached("jwt_token") + cached("jwt_base64"):                    tokenSource(),
		cached("jwt_signature") + sha256Script + cached("jwt_base64"): signatureSource(),
		cached("responses"):                                           responsesScript,
		"-- a raw resource":                                           "-- a raw resource",
	} {
		perFilter := map[string]*anypb.Any{"filter": packed(script(old, nil)), "other": packed(switchedOn())}
		UseCurrentScripts(perFilter)
		if !proto.Equal(perFilter["filter"], packed(script(want, nil))) {
			t.Errorf("the script %.60q has not become the current one", old)
		}
	}
}
