package dependency

import (
	"regexp"
	"strings"
	"unicode"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Limits of the strings of a report, in bytes.
const (
	maxKind    = 32
	maxAddress = 128
	maxCause   = 384
)

var urlInText = regexp.MustCompile(`[a-zA-Z][a-zA-Z0-9+.-]*://[^\s"]*[^\s":,]`)

// publicAddress reduces a URL to its scheme and host, since the other parts may hold credentials.
func publicAddress(address string) string {
	scheme, host, isURL := strings.Cut(address, "://")
	if !isURL {
		return printable(address[strings.LastIndexByte(address, '@')+1:], maxAddress)
	}
	if end := strings.IndexAny(host, "/?#"); end >= 0 {
		host = host[:end]
	}
	return printable(scheme+"://"+host[strings.LastIndexByte(host, '@')+1:], maxAddress)
}

// publicCause reduces the URLs in an error message. References to secrets are not URLs.
func publicCause(message string) string {
	return printable(urlInText.ReplaceAllStringFunc(message, func(url string) string {
		if strings.HasPrefix(url, "secret://") {
			return url
		}
		return publicAddress(url)
	}), maxCause)
}

// printable cuts a string and removes what could control a terminal.
func printable(s string, limit int) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(s[:min(len(s), limit)], ""))
}

// Sanitize returns what may be kept of the report of a data plane.
func Sanitize(reported []*musterv1.FailingDependency) []*musterv1.FailingDependency {
	var kept []*musterv1.FailingDependency
	for _, d := range reported[:min(len(reported), maxFailing)] {
		if since := d.GetSince(); since.IsValid() {
			kept = append(kept, &musterv1.FailingDependency{
				Kind: printable(d.GetKind(), maxKind), Address: printable(d.GetAddress(), maxAddress), Cause: printable(d.GetCause(), maxCause),
				Since: timestamppb.New(since.AsTime()), DroppedLines: d.GetDroppedLines(),
			})
		}
	}
	return kept
}
