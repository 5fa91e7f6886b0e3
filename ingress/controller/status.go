package controller

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/musterhq/muster/ingress/translate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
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

// outcome is how the newest plan was written, or why it was not.
type outcome struct {
	written *written
	plan    *translate.Plan
	err     error
}

// reporter does the writes to Kubernetes that follow from outcomes.
type reporter struct {
	*Controller
	newest  atomic.Pointer[outcome]
	changed chan struct{}

	objects map[translate.Key]*reported
	exposed *translate.Plan // whose Services are written
}

// reported is what the reporter knows of an object.
type reported struct {
	pendingSince time.Time
	// settled needed no write, or got it, at that time.
	settled   subject
	settledAt time.Time
	warnings  []string
	warnedAt  time.Time
}

// subject is all that a status depends on.
type subject struct {
	object   *translate.Object
	report   *translate.Report
	delivery translate.Delivery
}

func newReporter(c *Controller) *reporter {
	return &reporter{Controller: c, changed: make(chan struct{}, 1)}
}

func (r *reporter) publish(o outcome) {
	if old := r.newest.Swap(&o); old == nil || old.written != o.written || old.plan != o.plan {
		signal(r.changed)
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
		if o := r.newest.Load(); o != nil {
			ctx, cancel := context.WithTimeout(ctx, callTimeout) // the next round does the rest
			exposeErr := r.expose(ctx, o)
			waiting, err := r.report(ctx, o)
			failures.note(ctx, "cannot write to Kubernetes", errors.Join(exposeErr, err))
			if cancel(); waiting {
				timer.Reset(pollPeriod)
			}
		}
	}
}

// report writes each status that differs, and reports whether some wait for data planes.
func (r *reporter) report(ctx context.Context, o *outcome) (waiting bool, _ error) {
	deliveries, unknown := r.deliveries(ctx, o)
	var writes errgroup.Group
	writes.SetLimit(4)
	before, now := r.objects, time.Now()
	r.objects = make(map[translate.Key]*reported, len(before))
	for key, report := range o.plan.Reports {
		s, known := subject{r.watcher.get(key), report, deliveries[key]}, before[key]
		if known == nil {
			known = &reported{}
		}
		if r.objects[key] = known; s.object == nil || !s.object.SameIntent(report.Object) {
			continue // a newer plan is on its way
		}
		if unknown != nil && s.differs() { // data planes go on serving the others
			s.delivery = translate.Delivery{Reason: translate.Pending, Message: unknown.Error()}
		}
		if s.delivery.Reason != translate.Pending {
			known.pendingSince = time.Time{}
		} else if known.pendingSince.IsZero() {
			known.pendingSince = now
		}
		if now.Sub(known.pendingSince) < patience {
			waiting = true
		} else if known.settled != s || now.Sub(known.settledAt) > eventPeriod {
			writes.Go(func() error { return r.settle(ctx, s, known) })
		}
	}
	return waiting, writes.Wait()
}

func (r *reporter) deliveries(ctx context.Context, o *outcome) (map[translate.Key]translate.Delivery, error) {
	if o.err != nil {
		return nil, o.err
	}
	fleet, err := musterv1.NewFleetServiceClient(r.cfg.Admin).ListDataPlanes(ctx, &musterv1.ListDataPlanesRequest{Group: r.cfg.Group})
	if err != nil {
		return nil, fmt.Errorf("list the data planes: %w", err)
	}
	return o.written.deliveries(fleet.GetDataPlanes()), nil
}

func (s subject) status() translate.Status {
	return s.report.Status(s.object.Status, s.delivery, time.Now())
}

func (s subject) differs() bool { return !equality.Semantic.DeepEqual(s.status(), s.object.Status) }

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
	warnings := s.report.Warnings
	if s.object.Kind == "Ingress" && s.delivery.Reason != "" {
		warnings = append([]string{s.delivery.Message}, warnings...)
	}
	if !slices.Equal(warnings, known.warnings) || time.Since(known.warnedAt) > eventPeriod {
		for _, message := range warnings[:min(len(warnings), 20)] {
			if err := r.warn(ctx, s.object, message); err != nil {
				return fmt.Errorf("an Event for %s: %w", s.object.Key(), err)
			}
		}
		known.warnings, known.warnedAt = warnings, time.Now()
	}
	known.settled, known.settledAt = s, time.Now()
	return nil
}

// warn makes an Event, unless the object has it.
func (r *reporter) warn(ctx context.Context, o *translate.Object, message string) error {
	now := time.Now().UTC().Format(time.RFC3339)
	event := object{
		"apiVersion": "v1", "kind": "Event", "metadata": object{"name": fmt.Sprintf("%s.%.8x", o.UID, sha256.Sum256([]byte(message)))},
		"involvedObject": object{"apiVersion": o.APIVersion, "kind": o.Kind, "namespace": o.Namespace, "name": o.Name, "uid": o.UID},
		"type":           "Warning", "reason": "NotServed", "message": translate.Shorten(message),
		"source": object{"component": fieldManager}, "firstTimestamp": now, "lastTimestamp": now,
	}
	events := r.cfg.Kube.Resource(schema.GroupVersionResource{Version: "v1", Resource: "events"}).Namespace(o.Namespace)
	if _, err := events.Create(ctx, &unstructured.Unstructured{Object: event}, metav1.CreateOptions{}); !apierrors.IsAlreadyExists(err) {
		return err
	}
	return nil
}

// expose writes the Services of Gateways, once the group has their listeners.
func (r *reporter) expose(ctx context.Context, o *outcome) (failed error) {
	if o.err != nil || o.plan == r.exposed {
		return nil
	}
	services := r.watcher.client(r.options.Service)
	for gateway, s := range o.plan.Services {
		data, _ := json.Marshal(s) // a type of the API
		if _, err := services.Patch(ctx, s.Name, types.ApplyPatchType, data, metav1.PatchOptions{FieldManager: fieldManager, Force: new(true)}); err != nil {
			failed = errors.Join(failed, err, r.warn(ctx, o.plan.Reports[gateway].Object, "its Service cannot be written: "+err.Error()))
		}
	}
	for _, name := range o.plan.Obsolete {
		if err := services.Delete(ctx, name, metav1.DeleteOptions{}); !apierrors.IsNotFound(err) {
			failed = errors.Join(failed, err)
		}
	}
	if failed == nil {
		r.exposed = o.plan
	}
	return failed
}
