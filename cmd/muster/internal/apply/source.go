package apply

import (
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	_ "github.com/musterhq/muster/resource/xdstypes" // what an xds_resource may hold
)

// Source holds the objects that files declare, with their places. The zero value declares none.
type Source struct {
	Resources []*musterv1.Resource
	Warnings  resource.Problems

	places  map[resource.Key]resource.Positions
	foreign map[resource.Key]bool         // objects of the group that sync leaves alone
	nesting map[resource.Key]plan.Nesting // of the objects in files that can tell
	// undecided are the stored children that sync leaves alone, because nothing records whether they came from the files.
	undecided []resource.Key
	blank     []string          // arguments that declare nothing, not even empty lists
	texts     map[string][]byte // by the names of the files
	compile   Compiler
	// codeFiles are the files that custom plugins name, and storedPlugins the group's custom plugins that the files need.
	codeFiles     []string
	storedPlugins []*musterv1.Resource
	// stored lists the objects of the group. It is nil for a command that compares with none.
	stored func() []*musterv1.StoredResource
	// seen is the first listing on which the difference depends, and revision is the group's then. It is nil before one.
	seen     map[resource.Key]*musterv1.StoredResource
	revision uint64
	// skipped are the problems that --skip-invalid found so far.
	skipped resource.Problems
}

// Clone returns a copy that can be restricted and applied without changing s.
func (s *Source) Clone() *Source {
	c := *s
	c.Resources, c.Warnings, c.skipped = slices.Clone(s.Resources), slices.Clone(s.Warnings), slices.Clone(s.skipped)
	c.places, c.foreign = maps.Clone(s.places), maps.Clone(s.foreign)
	for i, r := range c.Resources {
		c.Resources[i] = proto.CloneOf(r)
	}
	return &c
}

// Reader turns files into a [Source].
type Reader struct {
	Files     Files
	Decoder   resource.Decoder
	Validator resource.Validator
	Compile   Compiler
	// GroupPlugins returns the Validator's plugins together with the custom ones that lookup finds. It may be nil.
	GroupPlugins func(lookup func(resource.Key) *musterv1.Resource) resource.PluginSet
	// SkipInvalid makes Read accept invalid objects, which [Source.ApplyValid] closes or leaves out.
	SkipInvalid bool
	// Stored lists the digests of the group, and may be nil. An object that the group stores unchanged passes
	// the checks, even if this version would refuse it.
	Stored func() []*musterv1.StoredResource
	// Lookup finds the objects of the group that references name, and may be nil.
	Lookup display.Lookup
}

// Read decodes and validates files, directories or stdin. It returns all problems of all files in an
// [InvalidError], together with the source.
func (r Reader) Read(args []string) (*Source, error) {
	texts, err := r.Files.Load(args)
	if err != nil {
		return nil, err
	}
	return r.Decode(texts)
}

// Decode is Read for files that have been loaded. It does not change them, and may run concurrently.
func (r Reader) Decode(texts Texts) (*Source, error) {
	s := &Source{stored: r.Stored, compile: r.Compile, places: map[resource.Key]resource.Positions{}, texts: map[string][]byte{}}
	r.Decoder.All, r.Validator.Masked = r.SkipInvalid, true
	var problems resource.Problems
	var files []*resource.File
	readWhole := true
	declared := map[*text]bool{} // whether the file has a section
	for _, arg := range texts {
		declares := false
		for _, text := range arg.files {
			if has, again := declared[text]; again {
				declares = declares || has
				continue
			}
			s.texts[text.name] = text.data
			shown := text.name
			if shown == "-" {
				shown = "stdin"
			}
			r.Decoder.ReadSource = r.Files.sourceReader(text)
			file, ps := r.Decoder.File(shown, text.data)
			s.codeFiles = append(s.codeFiles, text.code.names()...)
			readWhole = readWhole && len(ps) == 0
			if file != nil {
				files, ps = append(files, file), append(ps, s.add(file)...)
			}
			problems = append(problems, ps...)
			declared[text] = file == nil || !file.Blank
			declares = declares || declared[text]
		}
		if !declares {
			s.blank = append(s.blank, arg.name)
		}
	}
	invalid := s.resolveNames(r.Lookup) // first, because a name need not be a valid id
	s.findPlugins(r)
	validator := s.validator(r)
	for _, file := range files {
		// The server checks references: a file may refer to existing objects of the group.
		invalid = append(invalid, validator.File(file)...)
	}
	s.hintAtCustomPlugins(invalid, r.Lookup != nil)
	invalid = s.tolerate(invalid)
	unread, _ := problems.Warnings()
	problems, s.Warnings = InOrder(slices.Concat(problems, invalid, s.lateRedirects())).Warnings()
	if r.SkipInvalid {
		s.skipped = problems
		return s, s.checkUnread(unread)
	}
	if len(problems) > 0 {
		return s, s.invalid(append(problems, s.further(problems, readWhole)...))
	}
	return s, nil
}

// add adds a file's objects; one that another file declares too is a problem.
func (s *Source) add(file *resource.File) resource.Problems {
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
		s.Resources = append(s.Resources, r)
	}
	s.addNesting(file)
	return problems
}

func (s *Source) addNesting(file *resource.File) {
	if s.nesting == nil {
		s.nesting = map[resource.Key]plan.Nesting{}
	}
	if file.Listing {
		return
	}
	for _, r := range file.Resources {
		s.nesting[resource.KeyOf(r)] = plan.Separate
	}
	for _, key := range file.Nested {
		s.nesting[key] = plan.Nested
	}
}

// Undecided returns the children that [Scope.Restrict] has left in the group although they may have left the files.
func (s *Source) Undecided() []resource.Key { return s.undecided }

// CheckDeclared returns an error if an argument declares nothing. The program that should have written
// the file has probably failed, and a sync would delete everything.
func (s *Source) CheckDeclared() error {
	if len(s.blank) > 0 {
		return fmt.Errorf("%s declares nothing, and sync would delete everything; write `services: []` if that is what you want", s.blank[0])
	}
	return nil
}

// CheckDeletions returns an error if a sync would delete objects while one of the files is empty.
func (s *Source) CheckDeletions(d *Difference) error {
	for _, name := range slices.Sorted(maps.Keys(s.texts)) {
		if noContent.Match(comparableText(s.texts[name])) {
			return fmt.Errorf("%s is empty, and sync would delete %s; remove the file or write a comment in it if that is what you want", name, count(len(d.Deletions), "resource"))
		}
	}
	return nil
}
