package apply

import (
	"context"
	"errors"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/closed"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/loader"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// skipping is one run of apply --skip-invalid.
type skipping struct {
	*Source
	group  Group
	called display.Namer
	// held are the digests of the group at Source.revision.
	held map[resource.Key]*musterv1.StoredResource
	// services are the stored services of the files' routes, where the files do not have them.
	services []*musterv1.Resource
	// done has the objects that are not applied as written.
	done map[resource.Key]closed.Action
	// copies are the keys of the closed copies of stored objects among the resources.
	copies map[resource.Key]bool
	// moved are the copies of services to which the files give further requests.
	moved map[resource.Key]bool
}

// ApplyValid commits the valid objects of the files, and closes or leaves out the others.
func (s *Source) ApplyValid(ctx context.Context, g Group, opts Options) (*Result, error) {
	stored, err := s.digestsOf(ctx, g, nil, false)
	if err != nil {
		return nil, err
	}
	run := &skipping{
		Source: s, group: g, called: display.Resources(slices.Clone(s.Resources)).Or(display.Stored(stored)), held: plan.ByKey(stored),
		done: map[resource.Key]closed.Action{}, copies: map[resource.Key]bool{}, moved: map[resource.Key]bool{},
	}
	if err := run.fetchServices(ctx); err != nil {
		return nil, err
	}
	written := len(s.Resources)
	if _, err := run.skip(ctx, s.skipped); err != nil {
		return nil, err
	}
	for {
		if len(run.Resources) == 0 && len(run.skipped) > 0 {
			return nil, &InvalidError{Problems: InOrder(run.skipped), Names: run.called}
		}
		if err := run.checkCopies(ctx); err != nil {
			return nil, err
		}
		if err := run.checkOutdatedCode(ctx); err != nil {
			return nil, err
		}
		result, err := run.try(ctx, opts)
		var invalid *InvalidError
		if errors.As(err, &invalid) {
			run.skipped, run.called = append(run.skipped, invalid.Problems...), run.called.Or(invalid.Names)
			if progress, err := run.skip(ctx, invalid.Problems); err != nil {
				return nil, err
			} else if !progress {
				return nil, &InvalidError{Problems: InOrder(run.skipped), Names: run.called}
			}
			continue
		}
		if err != nil {
			return nil, err
		}
		result.Skipped, result.Problems, result.Closed = len(run.done), InOrder(run.skipped), run.closedKeys()
		result.Names = result.Names.Or(run.called)
		result.NoneValid = len(run.done) > 0 && len(run.done) >= written
		return result, nil
	}
}

// try applies the objects. A local trial comes first: it finds more problems at once than the server,
// and a refusal by the server leaves an audit record. If the trial stops at the default limit on the compiled size,
// the server still checks all objects, within the group's own limit.
func (s *skipping) try(ctx context.Context, opts Options) (*Result, error) {
	trial := &Source{places: s.places, stored: s.stored, compile: s.compile, storedPlugins: s.storedPlugins} // a trial modifies its objects
	for _, r := range s.Resources {
		if !s.copies[resource.KeyOf(r)] {
			trial.Resources = append(trial.Resources, proto.CloneOf(r))
		}
	}
	problems, _, err := trial.Trial()
	if err != nil {
		return nil, err
	}
	if len(problems) > 0 {
		return nil, &InvalidError{Problems: problems}
	}
	return s.Apply(ctx, s.group, opts)
}

// fetchServices reads the stored services from which routes of the files inherit hosts and paths.
func (s *skipping) fetchServices(ctx context.Context) error {
	needed := map[resource.Key]bool{}
	for _, r := range s.Resources {
		needed[closed.ServiceOf(r.GetRoute())] = true
	}
	for _, r := range s.Resources {
		delete(needed, resource.KeyOf(r))
	}
	maps.DeleteFunc(needed, func(key resource.Key, _ bool) bool { return s.held[key] == nil })
	stored, err := s.group.Fetch(ctx, 0, slices.Collect(maps.Keys(needed)))
	if err != nil {
		return err
	}
	for key := range needed {
		// Only the match: the stored service does not depend on what the files change.
		service := stored[key].GetResource().GetService()
		s.services = append(s.services, &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{
			Id: key.ID, Hosts: service.GetHosts(), PathPrefix: service.GetPathPrefix(), ListenerIds: service.GetListenerIds(),
		}}})
	}
	return nil
}

// skip closes or leaves out the objects that have problems, and their dependents. It reports whether
// anything changed.
func (s *skipping) skip(ctx context.Context, problems resource.Problems) (bool, error) {
	kept, done := closed.Objects(slices.Concat(s.Resources, s.services), problems)
	extra := map[resource.Key]bool{}
	for _, r := range s.services {
		extra[resource.KeyOf(r)] = true
		delete(done, resource.KeyOf(r))
	}
	var outdated []*musterv1.Resource
	for _, r := range s.Resources {
		key := resource.KeyOf(r)
		action, affected := done[key]
		if !affected {
			continue
		}
		if why := s.partial().Indispensable(r, action, problems); why != "" {
			return false, s.refuse(key, why)
		}
		if s.copies[key] && action.Cause == key {
			return false, s.refuse(key, "its stored version cannot be closed")
		}
		if _, again := s.done[key]; !again {
			s.noteDependency(r, done)
		}
		s.done[key] = action
		if s.held[key] != nil && closed.Shared(r) != nil {
			outdated = append(outdated, r)
		}
	}
	s.Resources = slices.DeleteFunc(kept, func(r *musterv1.Resource) bool { return extra[resource.KeyOf(r)] })
	s.Warnings = slices.DeleteFunc(s.Warnings, func(p resource.Problem) bool { _, affected := done[p.Object]; return affected })
	return len(done) > 0, s.closeStored(ctx, outdated)
}

// noteDependency adds a problem for an object that is skipped only because of another.
func (s *skipping) noteDependency(r *musterv1.Resource, done map[resource.Key]closed.Action) {
	key := resource.KeyOf(r)
	if done[key].Cause == key {
		return
	}
	needed := resource.Reference{To: done[key].Cause}
	for _, ref := range slices.Concat(resource.References(r), resource.PluginReferences(r), loader.References(r)) {
		if _, skipped := done[ref.To]; skipped {
			needed = ref
			break
		}
	}
	s.skipped = append(s.skipped, at(resource.Problem{
		Path: needed.Path, Code: resource.CodeReference, Message: "needs " + s.called.Of(needed.To) + ", which is skipped",
	}, s.places[key], key))
}

// closeStored adds closed copies of stored objects whose new versions are skipped. The old versions may
// lack a guard of the new ones, and routes or credentials that are not in the files use them too.
func (s *skipping) closeStored(ctx context.Context, skipped []*musterv1.Resource) error {
	if len(skipped) == 0 {
		return nil
	}
	keys := make([]resource.Key, len(skipped))
	for i, r := range skipped {
		keys[i] = resource.KeyOf(r)
	}
	stored, err := s.group.Fetch(ctx, 0, keys)
	if err != nil {
		return err
	}
	for i, key := range keys {
		r := closed.Shared(stored[key].GetResource())
		if r == nil { // a stream service, which the files make one for HTTP
			return s.refuse(key, "its stored version cannot be closed")
		}
		s.Resources, s.copies[key] = append(s.Resources, r), true
		s.moved[key] = s.moved[key] || closed.Moves(r.GetService(), skipped[i].GetService())
	}
	return nil
}

func (s *skipping) partial() closed.Partial {
	return closed.Partial{Resources: s.Resources, Places: s.places, Held: s.held}
}

// checkCopies returns an error if a closed copy of a stored object would leave one of its users open.
func (s *skipping) checkCopies(ctx context.Context) error {
	if len(s.copies) == 0 {
		return nil
	}
	stored, _, err := s.group.List(ctx, 0, false, musterv1.Kind_KIND_ROUTE, musterv1.Kind_KIND_PLUGIN_CONFIG, musterv1.Kind_KIND_CONSUMER)
	if err != nil {
		return err
	}
	return s.refuse(s.partial().LeftOpen(stored, s.copies, s.moved))
}

// checkOutdatedCode returns an error if an object outside the files would go on using a custom plugin whose new version is skipped.
func (s *skipping) checkOutdatedCode(ctx context.Context) error {
	outdated := map[resource.Key]bool{}
	for key := range s.done {
		if key.Kind == musterv1.Kind_KIND_CUSTOM_PLUGIN && s.held[key] != nil {
			outdated[key] = true
		}
	}
	if len(outdated) == 0 {
		return nil
	}
	stored, _, err := s.group.List(ctx, 0, false, musterv1.Kind_KIND_CUSTOM_PLUGIN, musterv1.Kind_KIND_ROUTE, musterv1.Kind_KIND_SERVICE,
		musterv1.Kind_KIND_PLUGIN_CONFIG, musterv1.Kind_KIND_GLOBAL_RULE)
	if err != nil {
		return err
	}
	return s.refuse(s.partial().LeftRunning(stored, outdated))
}

// checkUnread returns an error if a problem of decoding may hide a restriction.
func (s *Source) checkUnread(problems resource.Problems) error {
	p, why := closed.Partial{Resources: s.Resources, Places: s.places}.Unread(problems)
	if why == closed.Unidentified {
		return &InvalidError{Problems: InOrder(s.skipped), Try: "fix " + p.File + " first: " + why, Names: s.Names()}
	}
	return s.refuse(p.Object, why)
}

// refuse returns the error for an invalid object without which nothing can be applied, or nil if why
// is empty.
func (s *Source) refuse(key resource.Key, why string) error {
	if why == "" {
		return nil
	}
	s.skipped = append(s.skipped, at(resource.Problem{
		Code: resource.CodeInvalid, Message: why + ": nothing is applied without it", Hint: "fix it, or remove it from the files",
	}, s.places[key], key))
	return s.invalid(s.skipped)
}

// closedKeys returns the keys of the closed objects among the resources.
func (s *skipping) closedKeys() (keys []resource.Key) {
	for _, r := range s.Resources {
		key := resource.KeyOf(r)
		// A closed route has a new ID if its own is invalid, or if it takes two to cover its hosts.
		if _, declared := s.places[key]; !declared || s.done[key].Closed || s.copies[key] {
			keys = append(keys, key)
		}
	}
	return keys
}
