package lua

import (
	"errors"
	"fmt"
	"strings"
)

// The causes of an Error that a limit ends a run with.
var (
	ErrSteps  = errors.New("the code exceeds its limit of steps")
	ErrMemory = errors.New("the code exceeds its limit of memory")
	ErrDepth  = fmt.Errorf("the code exceeds the limit of %d nested calls", maxCalls)
)

const (
	maxCalls   = 200
	maxMessage = 2 << 10 // bytes of a script's error that an Error keeps

	// A step is about the time of one node of the syntax tree. Slower work costs several.
	bytesPerStep   = 32 // of a string that is compared, hashed or copied
	valuesPerStep  = 4  // that are copied or skipped
	callSteps      = 3
	formatSteps    = 20 // a conversion between a number and a string
	throwSteps     = 150
	slowParseSteps = 5000

	// The sizes include the box that Go allocates for a number or a string in a Value.
	valueBytes    = 32
	entryBytes    = 72
	cellBytes     = 40
	tableBytes    = 96
	functionBytes = 64
	closureBytes  = 256 // a native with what it captures in Go
	levelBytes    = 320 // of Go's stack, for a level of the syntax tree
)

// Error is a syntax error, an error that no pcall caught, an exceeded limit or an abort.
type Error struct {
	Chunk   string // empty if no Lua code was running
	Line    int
	Message string
	Cause   error // of a limit or an abort
}

func (e *Error) Error() string {
	if e.Chunk == "" && e.Line == 0 {
		return e.Message
	}
	return fmt.Sprintf("%s:%d: %s", e.Chunk, e.Line, e.Message)
}

func (e *Error) Unwrap() error { return e.Cause }

// State is one thread of evaluation, with its budgets. It is not safe for concurrent use.
type State struct {
	// Steps and Bytes are what is left. Bytes counts allocations, and garbage is not refunded.
	Steps, Bytes int
	// Refill, if set, is called when Steps or Bytes is below 0. It may raise them, wait, or Abort. If one
	// is still below 0 afterwards, the run ends with ErrSteps or ErrMemory.
	Refill func(*State)
	// Random is the source of math.random, such as rand.Float64. Without one, math.random aborts.
	Random func() float64
	// Address, if set, chooses the number that tostring shows for an object. Otherwise objects are numbered from 1.
	Address func(Value) uint64
	// Host is for natives.
	Host any

	frame
	callers      []frame
	stack        []Value // local variables, arguments and results
	top          int
	tailCallee   *Function
	paidHeight   int        // the greatest frame.height so far
	thrown       *exception // set while a panic that Try may catch unwinds
	stringMeta   *Table
	identities   map[Value]uint64
	lastIdentity uint64

	firstCallers [6]frame
	firstStack   [32]Value
}

// exception is an error that pcall can catch.
type exception struct {
	value Value
	chunk string
	line  int
}

// NewState returns a state with budgets.
func NewState(steps, bytes int) *State {
	s := &State{Steps: steps, Bytes: bytes, stringMeta: stringMeta}
	s.callers, s.stack = s.firstCallers[:0], s.firstStack[:]
	return s
}

// Step charges n steps.
func (s *State) Step(n int) {
	if s.Steps -= n; s.Steps < 0 {
		s.exhausted()
	}
}

// Alloc charges bytes that the caller is about to allocate.
func (s *State) Alloc(bytes int) {
	if s.Bytes -= bytes; s.Bytes < 0 {
		s.exhausted()
	}
}

func (s *State) exhausted() {
	if s.Refill != nil {
		s.Refill(s)
	}
	if s.Bytes < 0 {
		s.Abort(ErrMemory)
	}
	if s.Steps < 0 {
		s.Abort(ErrSteps)
	}
}

// allocString charges for a new string.
func (s *State) allocString(length int) {
	s.Alloc(length + 8)
	s.Step(2 + length/bytesPerStep)
}

// Run calls f, which may use the state. It returns an *Error if a Lua error, a limit, an abort or a Go panic
// ends f. The state can be run again afterwards.
func (s *State) Run(f func()) (err error) {
	start := s.mark()
	defer func() {
		cause := recover()
		if cause == nil {
			return
		}
		if aborted, ok := cause.(*Error); ok {
			err = aborted
		} else if s.thrown != nil {
			err = s.thrown.uncaught()
		} else {
			err = s.errorHere(fmt.Errorf("internal error: %v", cause))
		}
		s.unwind(start)
	}()
	f()
	return nil
}

func (e *exception) uncaught() *Error {
	message := "(error object is a " + TypeName(e.value) + " value)"
	switch value := e.value.(type) {
	case string:
		message = strings.TrimPrefix(value, fmt.Sprintf("%s:%d: ", e.chunk, e.line))
	case float64:
		message = FormatNumber(value)
	}
	if len(message) > maxMessage {
		message = message[:maxMessage] + "..."
	}
	return &Error{Chunk: e.chunk, Line: e.line, Message: message}
}

// Try is pcall for natives. It catches neither a limit nor an abort.
func (s *State) Try(f func()) (thrown Value, ok bool) {
	start := s.mark()
	defer func() {
		if s.thrown != nil {
			_ = recover() // the value is s.thrown
			thrown = s.thrown.value
			unwound := s.height - start.frame.height
			s.unwind(start)
			s.Step(throwSteps + 8*unwound)
		}
	}()
	f()
	return nil, true
}

// checkpoint is where a state continues after an error.
type checkpoint struct {
	frame      frame
	depth, top int
}

func (s *State) mark() checkpoint { return checkpoint{s.frame, len(s.callers), s.top} }

func (s *State) unwind(to checkpoint) {
	s.frame, s.callers, s.top, s.thrown = to.frame, s.callers[:to.depth], to.top, nil
}

// Abort ends Run with an Error whose Cause is err. pcall does not catch it.
func (s *State) Abort(err error) {
	s.thrown = nil
	panic(s.errorHere(err)) // vet:allow Run recovers it
}

func (s *State) errorHere(cause error) *Error {
	chunk, line := s.Position()
	return &Error{Chunk: chunk, Line: line, Message: cause.Error(), Cause: cause}
}

// Raise throws an error that pcall catches. The message begins with the position of the native's caller.
func (s *State) Raise(format string, args ...any) { s.throwAt(1, fmt.Sprintf(format, args...)) }

// fail throws the error of an operator.
func (s *State) fail(format string, args ...any) { s.throwAt(0, fmt.Sprintf(format, args...)) }

// throwAt throws a message, after the position of the function that is level calls up, if that is Lua code.
func (s *State) throwAt(level int, message string) {
	s.allocString(len(message) + 64)
	f := s.frameAt(level)
	if f == nil || f.function.proto == nil {
		s.Throw(message)
	}
	chunk := f.function.proto.chunk
	s.throw(&exception{fmt.Sprintf("%s:%d: %s", chunk, f.line, message), chunk, f.line})
}

// Throw throws any value unchanged, such as one that Try caught.
func (s *State) Throw(v Value) {
	chunk, line := s.Position()
	s.throw(&exception{v, chunk, line})
}

func (s *State) throw(e *exception) {
	s.thrown = e
	panic(e) // vet:allow Try or Run recovers it
}

// frameAt returns the frame that is level calls up, or nil.
func (s *State) frameAt(level int) *frame {
	switch {
	case level < 0 || level >= len(s.callers): // callers[0] is the host
		return nil
	case level == 0:
		return &s.frame
	}
	return &s.callers[len(s.callers)-level]
}

// Position returns the line that the innermost Lua function is at, or "" and 0.
func (s *State) Position() (chunk string, line int) {
	for level := range s.callers {
		if f := s.frameAt(level); f.function.proto != nil {
			return f.function.proto.chunk, f.line
		}
	}
	return "", 0
}
