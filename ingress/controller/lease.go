package controller

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/dynamic"

	"github.com/musterhq/muster/internal/sleep"
)

// A leader that cannot renew its Lease stops well before another takes it.
const (
	leaseDuration = 15 * time.Second
	renewDeadline = 10 * time.Second
	renewPeriod   = 2 * time.Second
)

// These annotations say whose a Lease is.
const (
	installationNote = "muster/installation"
	serviceNote      = "muster/service"
)

var errHeld = errors.New("another replica holds the Lease")

// lease elects a leader. client-go's package for that would link the clients of every API of
// Kubernetes.
type lease struct {
	leases     dynamic.ResourceInterface
	name, self string
	// installation may be empty. service is the name of its data planes' Service.
	installation, service string
	log                   *slog.Logger
	// The Lease has had this version since then, by this process's clock: clocks of machines differ.
	version string
	since   time.Time
}

// run calls lead whenever this replica holds the Lease, with a context that ends when it may not.
func (l *lease) run(ctx context.Context, lead func(context.Context)) {
	for pause := time.Duration(0); sleep.For(ctx, pause); pause = renewPeriod / 4 {
		if err := l.write(ctx, l.self); err == nil {
			l.hold(ctx, lead)
		} else if !errors.Is(err, errHeld) && !apierrors.IsConflict(err) && ctx.Err() == nil {
			l.log.Warn("cannot take the Lease", "lease", l.name, "error", err)
			sleep.For(ctx, renewPeriod)
		}
	}
	_ = l.write(context.WithoutCancel(ctx), "") // else the next leader waits until it expires
}

func (l *lease) hold(ctx context.Context, lead func(context.Context)) {
	l.log.Info("this replica is the leader", "lease", l.name)
	defer l.log.Info("this replica is no longer the leader", "lease", l.name)
	var leading sync.WaitGroup
	defer leading.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	expiry := time.AfterFunc(renewDeadline, stop)
	defer expiry.Stop()
	leading.Go(func() { lead(ctx) })
	for sleep.For(ctx, renewPeriod) {
		if err := l.write(ctx, l.self); err == nil {
			expiry.Reset(renewDeadline)
		} else if errors.Is(err, errHeld) {
			return
		}
	}
}

// write sets the holder, unless another replica holds the Lease and renews it.
func (l *lease) write(ctx context.Context, holder string) error {
	ctx, cancel := context.WithTimeout(ctx, leaseDuration-renewDeadline)
	defer cancel()
	spec := object{"holderIdentity": holder, "leaseDurationSeconds": int64(leaseDuration.Seconds()), "renewTime": time.Now().UTC().Format(metav1.RFC3339Micro)}
	name, current, err := l.read(ctx)
	if apierrors.IsNotFound(err) {
		current = &unstructured.Unstructured{Object: object{"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": object{"name": name}, "spec": spec}}
		_, err = l.leases.Create(ctx, l.marked(current), metav1.CreateOptions{})
		return err
	} else if err != nil {
		return err
	}
	if current.GetResourceVersion() != l.version {
		l.version, l.since = current.GetResourceVersion(), time.Now()
	}
	if by, _, _ := unstructured.NestedString(current.Object, "spec", "holderIdentity"); by != "" && by != l.self && time.Since(l.since) < leaseDuration {
		return errHeld
	}
	current.Object["spec"] = spec
	_, err = l.leases.Update(ctx, l.marked(current), metav1.UpdateOptions{})
	return err
}

// read returns this installation's Lease. The first installation in a namespace has the plain name, which is also that of
// releases without installations, so an upgrade never has two leaders. Each further one adds its own name.
func (l *lease) read(ctx context.Context) (name string, _ *unstructured.Unstructured, _ error) {
	current, err := l.leases.Get(ctx, l.name, metav1.GetOptions{})
	if err != nil || l.isOwn(current) {
		return l.name, current, err
	}
	name = l.name + "." + cmp.Or(l.installation, l.service)
	current, err = l.leases.Get(ctx, name, metav1.GetOptions{})
	return name, current, err
}

// isOwn reports whether a Lease is this installation's. If only one of them has a name, the Service decides, so that a
// name can be added or removed.
func (l *lease) isOwn(lease *unstructured.Unstructured) bool {
	notes := lease.GetAnnotations()
	if name := notes[installationNote]; (name == "") == (l.installation == "") {
		return name == l.installation
	}
	return cmp.Or(notes[serviceNote], l.service) == l.service
}

// marked notes in a Lease that it is this installation's.
func (l *lease) marked(lease *unstructured.Unstructured) *unstructured.Unstructured {
	if l.installation != "" {
		annotate(lease, installationNote, l.installation)
	}
	annotate(lease, serviceNote, l.service)
	return lease
}

func annotate(o *unstructured.Unstructured, name, value string) {
	_ = unstructured.SetNestedField(o.Object, value, "metadata", "annotations", name) // annotations are a map
}
