// Stylecheck reports two constructs that make conditions hard to read: an unrelated statement in the header of an if
// or a switch, and && within || without parentheses. CONTRIBUTING.md has examples.
//
// Usage:
//
//	go run ./internal/stylecheck COMMIT
//
// It checks the Go files below the current directory that were added after COMMIT, except generated ones. It reads
// only their syntax, so modules and build constraints do not matter. It needs git, and COMMIT in the history.
package main

import (
	"errors"
	"fmt"
	"go/parser"
	"go/token"
	"os"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1) // vet:allow this is a command
	}
}

// run returns the findings as an error with a line for each.
func run(args []string) error {
	if len(args) != 1 {
		return errors.New("usage: stylecheck COMMIT")
	}
	names, err := addedFiles(args[0])
	if err != nil {
		return fmt.Errorf("stylecheck needs git, and a clone whose history has commit %s: %w", args[0], err)
	}
	var problems []error
	fset := token.NewFileSet()
	for _, name := range names {
		file, err := parser.ParseFile(fset, name, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			problems = append(problems, err)
			continue
		}
		for _, f := range checkFile(file) {
			problems = append(problems, fmt.Errorf("%s: %s", fset.Position(f.node.Pos()), f.message))
		}
	}
	return errors.Join(problems...)
}
