// Package quiet keeps a loop that fails in the same way for months from filling the log.
package quiet
