// Package browser drives Chromium from Go tests, through the Playwright that the console's tests use.
package browser
