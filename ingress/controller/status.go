package controller

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/musterhq/muster/ingress/translate"
	"github.com/musterhq/muster/resource"
)

const (
	// patience is how long a status waits for the data planes before it says Pending. So most are
	// written once, and a data plane that starts changes none.
	patience = 5 * time.Second
	// pollPeriod is how often they are asked meanwhile.
	pollPeriod = 100 * time.Millisecond
	// eventPeriod is how often the Events of lasting problems are made again: they expire.
	eventPeriod = 10 * time.Minute
)

// outcome is what became of the changes of a cluster.
type outcome struct {
	// reports are those that changed, or whose objects did; nil for one that is gone.
	reports map[translate.Key]*translate.Report
	// revisions are those that changed what objects are made into.
	revisions map[translate.Key]uint64
	// services is nil unless the Services of Gateways were planned again.
	services *services
	// The other fields are the whole state. refused says what the server did not take of an object, and
	// err why the group is not as planned.
	refused map[translate.Key]string
	epoch   uint64
	err     error
}

// services are the Services of Gateways to write, and the names of those to delete.
type services struct {
	wanted   map[translate.Key]*corev1.Service
	obsolete []string
}

// reporter does the writes to Kubernetes that follow from outcomes. A round visits only the objects that
// are due, unless something changed that concerns all.
type reporter struct {
	*Controller
	// owners returns the objects behind an object of the group.
	owners  func(resource.Key) []translate.Key
	changed chan struct{}

	mu    sync.Mutex
	inbox *outcome // since the last round

	last    outcome // with the services that are not written yet
	objects map[translate.Key]*reported
	due     map[translate.Key]bool
	fleet   fleet
	scanned time.Time
}

// reported is what the reporter knows of an object.
type reported struct {
	report   *translate.Report
	revision uint64

	pendingSince time.Time
	// settled needed no write, or got it, at that time.
	settled   subject
	settledAt time.Time
	warnings  []warning
	warnedAt  time.Time
}

// subject is all that a status depends on.
type subject struct {
	object   *translate.Object
	report   *translate.Report
	delivery translate.Delivery
}

func newReporter(c *Controller, owners func(resource.Key) []translate.Key) *reporter {
	return &reporter{Controller: c, owners: owners, changed: make(chan struct{}, 1), objects: map[translate.Key]*reported{}, due: map[translate.Key]bool{}}
}

// publish passes an outcome on. The reporter keeps its maps.
func (r *reporter) publish(o outcome) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(o.reports)+len(o.revisions) > 0 || o.services != nil {
		signal(r.changed)
	}
	if old := r.inbox; old != nil {
		maps.Copy(old.reports, o.reports)
		maps.Copy(old.revisions, o.revisions)
		o.reports, o.revisions, o.services = old.reports, old.revisions, cmp.Or(o.services, old.services)
	}
	r.inbox = &o
}

// take applies the outcomes since the last round.
func (r *reporter) take() {
	r.mu.Lock()
	o := r.inbox
	r.inbox = nil
	r.mu.Unlock()
	if o == nil {
		return
	}
	for key, report := range o.reports {
		if report == nil {
			delete(r.objects, key)
			continue
		}
		r.objects[key], r.due[key] = cmp.Or(r.objects[key], &reported{}), true
		r.objects[key].report = report
	}
	if o.epoch != r.last.epoch { // revisions of another epoch cannot be compared
		for _, known := range r.objects {
			known.revision = 0
		}
	}
	for key, revision := range o.revisions {
		if known := r.objects[key]; known != nil {
			known.revision, r.due[key] = revision, true
		}
	}
	r.markDifferences(r.last.refused, o.refused)
	r.last = outcome{services: cmp.Or(o.services, r.last.services), refused: o.refused, epoch: o.epoch, err: o.err}
}

// markDifferences makes the objects due whose texts differ.
func (r *reporter) markDifferences(a, b map[translate.Key]string) {
	for _, texts := range []map[translate.Key]string{a, b} {
		for key := range texts {
			if a[key] != b[key] {
				r.due[key] = true
			}
		}
	}
}

func (r *reporter) run(ctx context.Context) {
	timer := time.NewTimer(checkPeriod)
	defer timer.Stop()
	failures := changedErrors{log: r.cfg.Logger}
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.changed:
		case <-timer.C:
		}
		timer.Reset(checkPeriod)
		waiting, err := r.round(ctx)
		if failures.note(ctx, "cannot write to Kubernetes", err); waiting {
			timer.Reset(pollPeriod)
		}
	}
}

// round does the writes that are due, and reports whether some wait for data planes.
func (r *reporter) round(ctx context.Context) (waiting bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout) // the next round does the rest
	defer cancel()
	r.take()
	exposeErr := r.expose(ctx)
	before := r.fleet
	r.fleet = r.readFleet(ctx)
	r.markDifferences(before.refused, r.fleet.refused)
	if r.fleet.concernsAll(before) || time.Since(r.scanned) > eventPeriod/10 {
		for key := range r.objects {
			r.due[key] = true
		}
		r.scanned = time.Now()
	}
	waiting, err := r.report(ctx)
	return waiting, errors.Join(exposeErr, err)
}

// report writes the status of each due object if it differs. Pending and failed ones stay due.
func (r *reporter) report(ctx context.Context) (waiting bool, _ error) {
	var writes errgroup.Group
	writes.SetLimit(4)
	due, now := r.due, time.Now()
	r.due = map[translate.Key]bool{}
	written := map[translate.Key]subject{}
	for key := range due {
		known, current := r.objects[key], r.watcher.get(key)
		if known == nil || current == nil || !current.SameIntent(known.report.Object) && current != known.report.Object {
			continue // a newer report is on its way
		}
		s := subject{object: current, report: known.report}
		if r.fleet.err == nil {
			s.delivery = r.fleet.delivery(key, known.revision, r.last.refused[key])
		} else if s.differs() { // data planes go on serving the others
			s.delivery = translate.Delivery{Reason: translate.Pending, Message: r.fleet.err.Error()}
		}
		if s.delivery.Reason != translate.Pending {
			known.pendingSince = time.Time{}
		} else if r.due[key] = true; known.pendingSince.IsZero() {
			known.pendingSince = now
		}
		if now.Sub(known.pendingSince) < patience {
			waiting = true
		} else if known.settled != s || now.Sub(known.settledAt) > eventPeriod {
			written[key] = s
			writes.Go(func() error { return r.settle(ctx, s, known) })
		}
	}
	r.metrics.objects.Set(float64(len(r.objects)))
	r.metrics.pending.Set(float64(len(r.due)))
	r.metrics.refused.Set(float64(len(r.last.refused) + len(r.fleet.refused)))
	err := writes.Wait()
	for key, s := range written {
		if r.objects[key].settled != s {
			r.due[key] = true
		}
	}
	return waiting, err
}

func (s subject) status() translate.Status {
	return s.report.Status(s.object.Status, s.delivery, time.Now())
}

func (s subject) differs() bool { return !equality.Semantic.DeepEqual(s.status(), s.object.Status) }

// warning is the reason and the message of an Event.
type warning struct{ reason, message string }

// notServed is the reason for what is not served as written. A wait for data planes has [translate.Pending].
const notServed = "NotServed"

func (s subject) warnings() (warnings []warning) {
	switch {
	case s.object.Kind != "Ingress" || s.delivery.Reason == "": // other kinds have a condition for it
	case s.delivery.Reason == translate.Pending:
		warnings = append(warnings, warning{translate.Pending, s.delivery.Message})
	default:
		warnings = append(warnings, warning{notServed, s.delivery.Message})
	}
	for _, message := range s.report.Warnings {
		warnings = append(warnings, warning{notServed, message})
	}
	return warnings
}

func (r *reporter) settle(ctx context.Context, s subject, known *reported) error {
	if s.differs() {
		// With the version it fails if another controller has written its part meanwhile.
		patch, _ := json.Marshal([]object{
			{"op": "replace", "path": "/metadata/resourceVersion", "value": s.object.ResourceVersion},
			{"op": "add", "path": "/status", "value": s.status()},
		})
		_, err := r.watcher.client(s.object.Key()).Patch(ctx, s.object.Name, types.JSONPatchType, patch, metav1.PatchOptions{FieldManager: fieldManager}, "status")
		if err != nil && !apierrors.IsConflict(err) && !apierrors.IsNotFound(err) {
			return fmt.Errorf("the status of %s: %w", s.object.Key(), err)
		}
	}
	warnings := s.warnings()
	if !slices.Equal(warnings, known.warnings) || time.Since(known.warnedAt) > eventPeriod {
		for _, w := range warnings[:min(len(warnings), 20)] {
			if err := r.warn(ctx, s.object, w); err != nil {
				return fmt.Errorf("an Event for %s: %w", s.object.Key(), err)
			}
		}
		known.warnings, known.warnedAt = warnings, time.Now()
	}
	known.settled, known.settledAt = s, time.Now()
	return nil
}

// warn makes an Event, unless the object has it.
func (r *reporter) warn(ctx context.Context, o *translate.Object, w warning) error {
	now := time.Now().UTC().Format(time.RFC3339)
	event := object{
		"apiVersion": "v1", "kind": "Event", "metadata": object{"name": fmt.Sprintf("%s.%.8x", o.UID, sha256.Sum256([]byte(w.message)))},
		"involvedObject": object{"apiVersion": o.APIVersion, "kind": o.Kind, "namespace": o.Namespace, "name": o.Name, "uid": o.UID},
		"type":           "Warning", "reason": w.reason, "message": translate.Shorten(w.message),
		"source": object{"component": fieldManager}, "firstTimestamp": now, "lastTimestamp": now,
	}
	events := r.cfg.Kube.Resource(schema.GroupVersionResource{Version: "v1", Resource: "events"}).Namespace(cmp.Or(o.Namespace, metav1.NamespaceDefault))
	_, err := events.Create(ctx, &unstructured.Unstructured{Object: event}, metav1.CreateOptions{})
	if err == nil {
		r.metrics.events.Inc()
	} else if !apierrors.IsAlreadyExists(err) {
		return err
	}
	return nil
}

// expose writes the Services of Gateways, once the group has their listeners.
func (r *reporter) expose(ctx context.Context) (failed error) {
	if r.last.err != nil || r.last.services == nil {
		return nil
	}
	client := r.watcher.client(r.options.Service)
	for gateway, s := range r.last.services.wanted {
		data, _ := json.Marshal(s) // a type of the API
		if _, err := client.Patch(ctx, s.Name, types.ApplyPatchType, data, metav1.PatchOptions{FieldManager: fieldManager, Force: new(true)}); err != nil {
			failed = errors.Join(failed, err, r.warn(ctx, r.objects[gateway].report.Object, warning{notServed, "its Service cannot be written: " + err.Error()}))
		}
	}
	for _, name := range r.last.services.obsolete {
		if err := client.Delete(ctx, name, metav1.DeleteOptions{}); !apierrors.IsNotFound(err) {
			failed = errors.Join(failed, err)
		}
	}
	if failed == nil {
		r.last.services = nil
	}
	return failed
}
