// Package sleep waits for a duration, but no longer than a context lasts.
package sleep
