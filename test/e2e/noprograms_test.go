//go:build !e2e

package e2e

import "context"

// buildPrograms builds nothing: without the tag e2e, muster runs in the test's process.
func buildPrograms(context.Context, string) error { return nil }

// exhaustive says whether generated tests take all their inputs, or a seeded sample.
const exhaustive = false
