package admin

import "github.com/musterhq/muster/server/publish"

// The server's Compiler has all optional methods; see backend.go.
var (
	_ limitedCompiler   = (*publish.Publisher)(nil)
	_ publishedCompiler = (*publish.Publisher)(nil)
	_ reporter          = (*publish.Publisher)(nil)
)
