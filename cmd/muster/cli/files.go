package cli

import (
	"errors"
	"fmt"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	_ "github.com/musterhq/muster/resource/xdstypes" // what an xds_resource may hold
	"github.com/musterhq/muster/server/compile/plugin"
)

// errFilesChanged means that what was read may be a mix of two versions.
var errFilesChanged = errors.New("the files changed while they were read; run the command again")

// source holds the objects that files declare, with their places.
type source struct {
	args      []string // as the user wrote them, for suggested commands
	options   []string // further flags that say what is read
	resources []*musterv1.Resource
	places    map[resource.Key]resource.Positions
	revision  uint64                // of the group that is compared; 0: the current one
	foreign   map[resource.Key]bool // objects of the group that sync leaves alone
	blank     []string              // arguments that declare nothing, not even empty lists
	warnings  resource.Problems
	texts     map[string][]byte // by the names of the files
	// stored lists the objects of the group. It is nil for a command that compares with none.
	stored func() []*musterv1.StoredResource
	// compilerWarnings are those of the last trial.
	compilerWarnings resource.Problems
	// skipped are the problems that --skip-invalid found so far.
	skipped resource.Problems
}

// readSource decodes and validates files, directories or stdin ("-"). It reports all problems
// of all files.
func (a *app) readSource(args []string) (*source, error) { return a.read(args, nil) }

// read is readSource with a list of stored objects, which may be nil.
func (a *app) read(args []string, stored func() []*musterv1.StoredResource) (*source, error) {
	if len(args) == 0 {
		return nil, usagef("no file: -f FILE, -f DIR or -f -")
	}
	s := &source{args: args, stored: stored, places: map[resource.Key]resource.Positions{}, texts: map[string][]byte{}}
	plugins := plugin.Set()
	decoder := resource.Decoder{Plugins: plugins, All: a.skipInvalid}
	if a.useEnv {
		decoder.Env = a.env.LookupEnv
		s.options = []string{"--env"}
	}
	v := resource.Validator{Plugins: plugins, Now: a.env.Now(), Masked: true}
	var problems, invalid resource.Problems
	readWhole := true
	state, err := a.stateOf(args)
	if err != nil {
		return nil, err
	}
	declared := map[string]bool{} // by resolved path: whether the file has a section
	for _, arg := range args {
		names, err := a.expand(arg)
		if err != nil {
			return nil, err
		}
		declares := false
		for _, name := range names {
			path := a.realPath(name)
			if has, again := declared[path]; again {
				declares = declares || has
				continue
			}
			data, err := a.readInput(name)
			if err != nil {
				return nil, err
			}
			s.texts[name] = data
			shown := name
			if name == "-" {
				shown = "stdin"
			}
			file, ps := decoder.File(shown, data)
			readWhole = readWhole && len(ps) == 0
			if file != nil {
				// The server checks references: a file may refer to existing objects of the
				// group.
				invalid = append(invalid, v.File(file)...)
				ps = append(ps, s.add(file)...)
			}
			problems = append(problems, ps...)
			declared[path] = file == nil || !file.Blank
			declares = declares || declared[path]
		}
		if !declares {
			s.blank = append(s.blank, arg)
		}
	}
	if now, err := a.stateOf(args); err != nil || now != state {
		return nil, errFilesChanged
	}
	invalid = s.tolerate(invalid)
	unread, _ := problems.Warnings()
	problems, s.warnings = inOrder(append(problems, invalid...)).Warnings()
	if a.skipInvalid {
		s.skipped = problems
		return s, s.checkUnread(unread)
	}
	if len(problems) > 0 {
		return s, &invalidError{problems: inOrder(append(problems, s.further(problems, readWhole)...))}
	}
	return s, nil
}

// add adds a file's objects; one that another file declares too is a problem.
func (s *source) add(file *resource.File) resource.Problems {
	var problems resource.Problems
	for _, r := range file.Resources {
		key := resource.KeyOf(r)
		if first, dup := s.places[key]; dup {
			p := resource.Problem{Object: key, Code: resource.CodeDuplicate, Message: fmt.Sprintf("%s is defined twice", key)}
			if name, line, _, _, ok := first.At(key, ""); ok {
				p.Message = fmt.Sprintf("%s is also defined at %s:%d", key, name, line)
			}
			problems = append(problems, at(p, file.Positions, key))
			continue
		}
		s.places[key] = file.Positions
		s.resources = append(s.resources, r)
	}
	return problems
}

// at fills in the place of a problem in a file.
func at(p resource.Problem, places resource.Positions, key resource.Key) resource.Problem {
	p.Object = key
	if p.Line > 0 {
		return p
	}
	if file, line, col, excerpt, ok := places.At(key, p.Path); ok {
		p.File, p.Line, p.Column, p.Excerpt = file, line, col, excerpt
	}
	return p
}

// flags repeats the flags of the command line that say what is read, quoted for a shell.
func (s *source) flags() string {
	parts := make([]string, len(s.args))
	for i, arg := range s.args {
		parts[i] = "-f " + shellQuote(arg)
	}
	return strings.Join(append(parts, s.options...), " ")
}

func shellQuote(s string) string {
	safe := func(r rune) bool {
		return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("-_./:=@,+", r)
	}
	if s != "" && strings.IndexFunc(s, func(r rune) bool { return !safe(r) }) < 0 {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
