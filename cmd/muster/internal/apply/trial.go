package apply

import (
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/plan"
	"github.com/musterhq/muster/internal/secretref"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Compiler commits objects to an empty group and compiles it, like a server. It may modify the objects.
// If it stops at the limit on the compiled size, it returns the warning [Unchecked].
type Compiler func(objects []*musterv1.Resource) (problems, warnings resource.Problems, err error)

const uncheckedMessage = "the files were not checked to their end: "

// Unchecked returns the warning that a trial has stopped early, so that the files may have any further problem.
func Unchecked(cause error) resource.Problem {
	return resource.Problem{
		Code: resource.CodeTooLarge, Warning: true, Message: uncheckedMessage + cause.Error(),
		Hint: "see " + manual.URL("docs/reference/limits.md#compiled-size"),
	}
}

// IsUnchecked reports whether a problem is from [Unchecked].
func IsUnchecked(p resource.Problem) bool { return strings.HasPrefix(p.Message, uncheckedMessage) }

// Trial compiles the objects that need nothing outside the files, and finds the ties and the faulty code of most
// others. It modifies the objects: the group sets their times.
func (s *Source) Trial() (problems, warnings resource.Problems, err error) {
	whole := make(map[resource.Key]*musterv1.Resource, len(s.Resources))
	keys := make([]resource.Key, len(s.Resources))
	for i, r := range s.Resources {
		keys[i] = resource.KeyOf(r)
		whole[keys[i]] = r
	}
	keepWhole(whole)
	problems = resource.Mismatches(func(k resource.Key) (*musterv1.Resource, bool) { return whole[k], whole[k] != nil }, keys)
	for _, p := range problems {
		delete(whole, p.Object)
	}
	keepWhole(whole)

	objects := slices.DeleteFunc(slices.Clone(s.Resources), func(r *musterv1.Resource) bool { return whole[resource.KeyOf(r)] == nil })
	refused, warnings, err := s.compileWithStored(objects)
	if err != nil {
		return nil, nil, err
	}
	if len(objects) < len(s.Resources) && !slices.ContainsFunc(warnings, IsUnchecked) {
		if refused, warnings, err = s.withLeftOut(refused, warnings); err != nil {
			return nil, nil, err
		}
	}
	refused, warnings = s.decidable(refused), s.decidable(warnings)
	for i, w := range warnings {
		warnings[i] = at(w, s.places[w.Object], w.Object)
	}
	problems = append(problems, refused...)
	placed := withoutMasked(problems, whole)
	for i, p := range placed {
		placed[i] = at(p, s.places[p.Object], p.Object)
	}
	placed, _ = s.tolerate(placed).Warnings()
	return InOrder(placed), warnings, nil
}

// withoutMasked drops the problems with masks, because the secrets behind them may be valid. It reads each object once.
func withoutMasked(problems resource.Problems, objects map[resource.Key]*musterv1.Resource) (kept resource.Problems) {
	byObject := map[resource.Key]resource.Problems{}
	for _, p := range problems {
		byObject[p.Object] = append(byObject[p.Object], p)
	}
	for _, p := range problems {
		own := byObject[p.Object]
		if r := objects[p.Object]; r != nil {
			own = resource.WithoutMasked(r, own)
		}
		kept = append(kept, own...)
		delete(byObject, p.Object)
	}
	return kept
}

// decidable leaves out the problems that only a server can judge, because they depend on the value of a secret. A plugin that
// does not compile with a reference in its place may cause any other problem in that plugin, and leave a route without a response.
func (s *Source) decidable(problems resource.Problems) resource.Problems {
	if len(problems) == 0 {
		return nil
	}
	fields, undecided := map[resource.Key]secretref.Fields{}, map[resource.Key][]string{}
	for _, r := range s.Resources {
		fields[resource.KeyOf(r)] = secretref.In(r)
	}
	for _, p := range problems {
		if segments := strings.SplitN(p.Path, ".", 3); fields[p.Object].Has(p.Path) {
			undecided[p.Object] = append(undecided[p.Object], strings.Join(segments[:min(2, len(segments))], "."))
		}
	}
	return slices.DeleteFunc(problems, func(p resource.Problem) bool {
		return (len(undecided) > 0 && p.Path == "" && p.Code == resource.CodeRequired) ||
			slices.ContainsFunc(undecided[p.Object], func(plugin string) bool { return secretref.Within(p.Path, plugin) })
	})
}

// keepWhole drops the objects that refer to missing ones.
func keepWhole(objects map[resource.Key]*musterv1.Resource) {
	for before := 0; before != len(objects); {
		before = len(objects)
		for key, r := range objects {
			for _, ref := range resource.References(r) {
				if objects[ref.To] == nil {
					delete(objects, key)
				}
			}
		}
	}
}

// further returns the additional problems that a trial finds, so that all are reported together. If
// a file was read only in part, problems of relations between objects are left out: they may be
// wrong.
func (s *Source) further(known resource.Problems, readWhole bool) (more resource.Problems) {
	// The compiler expects valid objects. If an invalid one makes it panic, the known
	// problems are still listed.
	defer func() {
		if recover() != nil {
			more = nil
		}
	}()
	found, _, err := s.Trial()
	if err != nil {
		return nil
	}
	type spot struct {
		file         string
		line, column int
	}
	listed := map[spot]bool{}
	for _, p := range known {
		listed[spot{p.File, p.Line, p.Column}] = true
	}
	for _, p := range found {
		certain := readWhole || p.Code == resource.CodeUnsupported || p.Code == resource.CodeInvalid
		if certain && !listed[spot{p.File, p.Line, p.Column}] {
			more = append(more, p)
		}
	}
	return more
}

// tolerate turns the problems of objects that the group stores unchanged into warnings. It asks the
// server only if an object is refused.
func (s *Source) tolerate(problems resource.Problems) resource.Problems {
	if refused, _ := problems.Warnings(); len(refused) == 0 || s.stored == nil {
		return problems
	}
	stored := plan.ByKey(s.stored())
	unchanged := map[resource.Key]bool{}
	for _, r := range s.Resources {
		key := resource.KeyOf(r)
		unchanged[key] = stored[key] != nil && plan.Holds(stored[key], r)
	}
	for i, p := range problems {
		problems[i].Warning = p.Warning || unchanged[p.Object]
	}
	return problems
}

// Lint returns the problems of one text, or if it has none, the problems of a trial. Of the warnings it returns only [Unchecked].
func (r Reader) Lint(name string, data []byte) (resource.Problems, error) {
	file, problems := r.Decoder.File(name, data)
	if file == nil {
		return problems, nil
	}
	s := &Source{compile: r.Compile, places: map[resource.Key]resource.Positions{}}
	problems = append(problems, s.add(file)...)
	problems = append(problems, s.resolveNames(r.Lookup)...)
	problems = append(problems, s.validator(r).File(file)...)
	if refused, _ := problems.Warnings(); len(refused) > 0 {
		return refused, nil
	}
	problems, warnings, err := s.Trial()
	return append(problems, slices.DeleteFunc(warnings, func(p resource.Problem) bool { return !IsUnchecked(p) })...), err
}
