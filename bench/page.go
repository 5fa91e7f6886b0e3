package main

import (
	"fmt"
	"os"
	"strings"
)

// replaceTable replaces the text between the marks of a table. The rest of the page is written by hand.
func replaceTable(page, id, text string) (string, error) {
	begin, end := "<!-- table "+id+" -->\n", "<!-- end -->\n"
	before, rest, _ := strings.Cut(page, begin)
	_, after, found := strings.Cut(rest, end)
	if !found {
		return "", fmt.Errorf("the page has no place for table %s: add the lines %q and %q", id, begin, end)
	}
	return before + begin + text + end + after, nil
}

// writeTable replaces a table in a file. A trial only checks that the file has a place for it.
func writeTable(file, id, text string, trial bool) error {
	old, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	page, err := replaceTable(string(old), id, text)
	if err != nil || trial {
		return err
	}
	return os.WriteFile(file, []byte(page), 0o644)
}
