package main

import (
	"fmt"
	"os/exec"
	"strings"
)

// addedFiles returns the Go files below the current directory that are untracked, or were added after a commit.
// A file that git recognizes as moved does not count as added.
func addedFiles(commit string) ([]string, error) {
	// This comes first because outside a repository `git diff` prints its usage instead of the reason.
	untracked, err := gitFiles("ls-files", "-z", "--others", "--exclude-standard", "--", "*.go")
	if err != nil {
		return nil, err
	}
	// -l0 lifts the limit above which git stops looking for moved files.
	added, err := gitFiles("diff", "-z", "-M", "-l0", "--name-only", "--relative", "--diff-filter=A", commit, "--", "*.go")
	if err != nil {
		return nil, err
	}
	return append(added, untracked...), nil
}

// gitFiles runs a git command that prints NUL-terminated names.
func gitFiles(args ...string) ([]string, error) {
	var stderr strings.Builder
	cmd := exec.Command("git", args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("git %s: %w\n%s", args[0], err, strings.TrimSpace(stderr.String()))
	}
	return strings.FieldsFunc(string(out), func(r rune) bool { return r == 0 }), nil
}
