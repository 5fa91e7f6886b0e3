package openid

import (
	"net/url"
	"regexp"
	"strings"
)

// UnlessRead begins the warnings that hold only if the servers do not read a discovery document. Validation cannot tell that.
const UnlessRead = "unless the servers may read the document (their setting discovery_hosts), "

var hostSyntax = regexp.MustCompile(`^(?:https?://)?(?:(?:\*\.)?[\w-]+(?:\.[\w-]+)*|\[[0-9a-fA-F:]+\])(?::[0-9]{1,5})?$`)

// IsHostEntry reports whether a text can be an entry of the servers' discovery_hosts.
func IsHostEntry(entry string) bool { return hostSyntax.MatchString(entry) }

// HostEntry returns the entry of discovery_hosts that allows a URL and no other origin, for a hint. It returns "HOST" if no entry can.
func HostEntry(address string) string {
	u, err := url.Parse(address)
	if err != nil || strings.Contains(u.Host, "*") {
		return "HOST"
	}
	entry := strings.TrimPrefix(u.Scheme+"://"+u.Host, "https://")
	if !IsHostEntry(entry) {
		return "HOST"
	}
	return entry
}
