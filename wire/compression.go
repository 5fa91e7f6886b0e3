package wire

import "strings"

// CompressedTypes returns the content types that Envoy's compressor takes by default, and so the
// embedded gateway.
func CompressedTypes() []string {
	return strings.Fields(`text/html text/plain text/css text/xml application/xml application/xhtml+xml image/svg+xml
		application/json application/x-json application/javascript application/x-javascript application/ecmascript
		text/javascript text/x-javascript text/ecmascript text/js text/x-js text/jscript`)
}
