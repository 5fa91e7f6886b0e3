package display

import (
	"regexp"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// A derived id is recognized by its form, because stored objects do not record who chose their id:
//
//   - 40 hexadecimal digits: [resource.GeneratedID], for files, converters and closed routes;
//   - a UUID: POST in APISIX's API;
//   - `ORIGIN-DIGEST` with `--` in the origin and 12 digits in the digest: the Kubernetes controller.
const (
	hashLength   = 40
	digestLength = 12
	ageLength    = 10 // of the creation time before the origin of a route
)

// mention matches the derived ids in a text.
var mention = regexp.MustCompile(`\b(?:[0-9a-f]{40}|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|[\w.-]+--[\w.-]*-[0-9a-f]{12})\b`)

// Derived reports whether a key has a derived id. A username never is one.
func Derived(key resource.Key) bool {
	_, id := splitOwner(key.ID)
	return key.Kind != musterv1.Kind_KIND_CONSUMER && key.Kind != musterv1.Kind_KIND_CUSTOM_PLUGIN && IsDerived(id)
}

// IsDerived reports whether an id, without a consumer before it, has the form of a derived one.
func IsDerived(id string) bool {
	return (len(id) == hashLength && isHex(id)) || isUUID(id) || kubernetesOrigin(id) != ""
}

func isHex(text string) bool { return strings.TrimLeft(text, "0123456789abcdef") == "" }

func isUUID(id string) bool {
	return len(id) == 36 && id[8] == '-' && id[13] == '-' && id[18] == '-' && id[23] == '-' &&
		isHex(id[:8]) && isHex(id[9:13]) && isHex(id[14:18]) && isHex(id[19:23]) && isHex(id[24:])
}

// kubernetesOrigin returns the readable part of an id of the controller, such as `shop--orders--80`; "" for other ids.
func kubernetesOrigin(id string) string {
	end := len(id) - digestLength - 1
	if end < 0 || id[end] != '-' || !isHex(id[end+1:]) || strings.Index(id[:end], "--") < 1 {
		return ""
	}
	if age, rest, _ := strings.Cut(id[:end], "-"); len(age) == ageLength && strings.Trim(age, "0123456789") == "" && rest[0] != '-' {
		return rest
	}
	return id[:end]
}

// mayMention is a cheap test for [mention]: each derived id has 12 hexadecimal digits in a row.
func mayMention(text string) bool {
	run := 0
	for i := 0; i < len(text) && run < digestLength; i++ {
		if c := text[i]; ('0' <= c && c <= '9') || ('a' <= c && c <= 'f') {
			run++
		} else {
			run = 0
		}
	}
	return run == digestLength
}
