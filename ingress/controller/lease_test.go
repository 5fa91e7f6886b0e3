package controller

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
)

// replica has its own way to a Lease that all share.
type replica struct {
	dynamic.ResourceInterface
	stored       *atomic.Pointer[unstructured.Unstructured]
	cutOff, lead atomic.Bool
	stop         func()
}

func (r *replica) Get(context.Context, string, metav1.GetOptions, ...string) (*unstructured.Unstructured, error) {
	if r.cutOff.Load() {
		return nil, errors.New("cut off")
	}
	return r.stored.Load().DeepCopy(), nil
}

func (r *replica) Update(_ context.Context, o *unstructured.Unstructured, _ metav1.UpdateOptions, _ ...string) (*unstructured.Unstructured, error) {
	old, read := r.stored.Load(), o.GetResourceVersion()
	if o.SetResourceVersion(rand.Text()); old.GetResourceVersion() != read || !r.stored.CompareAndSwap(old, o) {
		return nil, apierrors.NewConflict(schema.GroupResource{}, "", nil)
	}
	return o, nil
}

func TestLease_OneReplicaLeadsAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stored atomic.Pointer[unstructured.Unstructured]
		stored.Store(&unstructured.Unstructured{Object: object{}})
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		start := func(name string) *replica {
			ctx, stop := context.WithCancel(t.Context())
			r := &replica{stored: &stored, stop: stop}
			running.Go(func() {
				(&lease{leases: r, self: name, log: slog.New(slog.DiscardHandler)}).run(ctx, func(ctx context.Context) {
					r.lead.Store(true)
					<-ctx.Done()
					r.lead.Store(false)
				})
			})
			synctest.Wait()
			return r
		}
		a, b := start("a"), start("b")
		for _, step := range []struct {
			what    string
			do      func()
			after   time.Duration
			leaders [2]bool
		}{
			{"the first stays", func() {}, time.Minute, [2]bool{true, false}},
			{"cut off, it stops first", func() { a.cutOff.Store(true) }, 11 * time.Second, [2]bool{}},
			{"then the other leads", func() {}, 5 * time.Second, [2]bool{false, true}},
			{"and stays", func() { a.cutOff.Store(false) }, time.Minute, [2]bool{false, true}},
			{"one that ends hands over at once", b.stop, time.Second, [2]bool{true, false}},
		} {
			step.do()
			time.Sleep(step.after)
			if got := [2]bool{a.lead.Load(), b.lead.Load()}; got != step.leaders {
				t.Errorf("%s: leaders are %v", step.what, got)
			}
		}
	})
}

// namespace holds Leases by name.
type namespace struct {
	dynamic.ResourceInterface
	leases map[string]*unstructured.Unstructured
}

func (n namespace) Get(_ context.Context, name string, _ metav1.GetOptions, _ ...string) (*unstructured.Unstructured, error) {
	if n.leases[name] == nil {
		return nil, apierrors.NewNotFound(schema.GroupResource{}, name)
	}
	return n.leases[name].DeepCopy(), nil
}

func (n namespace) Create(ctx context.Context, o *unstructured.Unstructured, _ metav1.CreateOptions, _ ...string) (*unstructured.Unstructured, error) {
	return n.Update(ctx, o, metav1.UpdateOptions{})
}

func (n namespace) Update(_ context.Context, o *unstructured.Unstructured, _ metav1.UpdateOptions, _ ...string) (*unstructured.Unstructured, error) {
	o.SetResourceVersion(rand.Text())
	n.leases[o.GetName()] = o
	return o, nil
}

func TestLease_EachInstallationOfANamespaceHasOneLeader(t *testing.T) {
	shared := namespace{leases: map[string]*unstructured.Unstructured{}}
	for _, step := range []struct {
		replica, installation, holder string
		want                          error
	}{
		{"released", "", "released", nil},
		{"a1", "a", "a1", errHeld}, // the upgraded replica waits for the released one
		{"released", "", "", nil},
		{"a1", "a", "a1", nil},
		{"b1", "b", "b1", nil},
		{"a2", "a", "a2", errHeld},
		{"b2", "b", "b2", errHeld},
		{"released", "", "released", errHeld}, // as in a rollback
		{"a1", "a", "", nil},
		{"b2", "b", "b2", errHeld},
		{"a2", "a", "a2", nil},
	} {
		l := &lease{leases: shared, name: "edge", self: step.replica, installation: step.installation, service: cmp.Or(step.installation, "a")}
		if err := l.write(t.Context(), step.holder); !errors.Is(err, step.want) {
			t.Fatalf("%+v: got %v", step, err)
		}
	}
}

func TestLease_TheServiceDecidesIfOnlyOneHasAName(t *testing.T) {
	for _, c := range []struct {
		name          string
		first, second lease
		shared        bool
	}{
		{"a release beside a controller without a name", lease{service: "planes"}, lease{installation: "a", service: "a"}, false},
		{"the reverse", lease{installation: "a", service: "a"}, lease{service: "planes"}, false},
		{"a name is added", lease{service: "planes"}, lease{installation: "a", service: "planes"}, true},
		{"the Service is renamed", lease{service: "planes"}, lease{service: "new"}, true},
	} {
		leases := namespace{leases: map[string]*unstructured.Unstructured{}}
		c.first.leases, c.first.self = leases, "first"
		c.second.leases, c.second.self = leases, "second"
		if err := c.first.write(t.Context(), "first"); err != nil {
			t.Fatal(err)
		}
		if err := c.second.write(t.Context(), "second"); errors.Is(err, errHeld) != c.shared {
			t.Errorf("%s: the second gets %v", c.name, err)
		}
	}
}
