package wire

// ReservedPathBytes are the bytes that Envoy leaves in a path as the client wrote them, raw
// or escaped. It decodes escapes of unreserved bytes, and escapes all others.
const ReservedPathBytes = "!$&'()*+,:;=@[]"

// Unreserved reports whether a byte is unreserved in a URI (RFC 3986, section 2.3).
func Unreserved(c byte) bool {
	return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' ||
		c == '-' || c == '.' || c == '_' || c == '~'
}

const (
	// OriginalPathState is filter state that embedded gateways have and Envoy lacks. A route that matches on it
	// forwards the path as the client wrote it.
	OriginalPathState = "muster.original_path"
	// OriginalPathSecrets begins the names of empty secrets, by which `muster dp status` names the objects that
	// make such routes. The object's key follows.
	OriginalPathSecrets = "secret/original-path/"
)
