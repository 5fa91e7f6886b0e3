package lua

import (
	"errors"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
)

// The budgets of a request.
const (
	requestSteps = 10_000_000
	requestBytes = 32 << 20
)

// testGlobals returns Base with _G, a print that writes to out, and loadstring.
func testGlobals(s *State, out *strings.Builder) *Table {
	globals := Base()
	s.Set(globals, "_G", globals)
	s.Set(globals, "print", NewFunction("print", func(s *State, args []Value) []Value {
		for i, v := range args {
			text := s.ToString(v)
			s.Alloc(len(text) + 1)
			if i > 0 {
				out.WriteByte('\t')
			}
			out.WriteString(text)
		}
		out.WriteByte('\n')
		return nil
	}))
	s.Set(globals, "loadstring", NewFunction("loadstring", func(s *State, args []Value) []Value {
		source := s.CheckString(args, 0)
		s.Step(100 + 100*len(source))
		chunk, err := Compile(strings.TrimPrefix(s.OptString(args, 1, "string"), "="), source)
		if err != nil {
			return []Value{nil, err.Error()}
		}
		return []Value{s.Load(chunk, globals)}
	}))
	return globals
}

// runIn runs a source as the chunk "t", and returns what it prints.
func runIn(s *State, source string) (string, error) {
	chunk, err := Compile("t", source)
	if err != nil {
		return "", err
	}
	s.Random = rand.New(rand.NewPCG(1, 2)).Float64
	var out strings.Builder
	err = s.Run(func() { s.Call(s.Load(chunk, testGlobals(s, &out))) })
	return out.String(), err
}

func run(source string) (string, error) { return runIn(NewState(requestSteps, requestBytes), source) }

func mustCompile(t testing.TB, source string) *Chunk {
	t.Helper()
	chunk, err := Compile("t", source)
	if err != nil {
		t.Fatal(err)
	}
	return chunk
}

func compilePrelude(t testing.TB) *Chunk {
	t.Helper()
	chunk, err := Compile("prelude", readFile(t, "testdata/prelude.lua"))
	if err != nil {
		t.Fatal(err)
	}
	return chunk
}

// runAfter runs a source with the globals that a prelude defines.
func runAfter(prelude *Chunk, source string) (string, error) {
	chunk, err := Compile("t", source)
	if err != nil {
		return "", err
	}
	s := NewState(requestSteps, requestBytes)
	var out strings.Builder
	err = s.Run(func() {
		globals := testGlobals(s, &out)
		s.Call(s.Load(prelude, globals))
		s.Call(s.Load(chunk, globals))
	})
	return out.String(), err
}

func exceedsLimit(err error) bool {
	return errors.Is(err, ErrSteps) || errors.Is(err, ErrMemory) || errors.Is(err, ErrDepth)
}

func readFile(t testing.TB, name string) string {
	t.Helper()
	data, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}
