package controller

import (
	"context"
	"fmt"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/musterhq/muster/ingress/translate"
	"github.com/musterhq/muster/internal/sleep"
)

// predecessorNote is the annotation of a Lease that names the Lease of an older installation. It is empty if there was none.
const predecessorNote = "muster/predecessor"

// idleLease is how long a Lease that does not name its Service counts after its last renewal.
const idleLease = 10 * time.Minute

// seniority says which installation is the oldest; see [translate.Options].
type seniority struct {
	since       time.Time
	predecessor string
}

// awaitSeniority tries until it succeeds or ctx ends. The replica is not ready meanwhile.
func (c *Controller) awaitSeniority(ctx context.Context, l *lease) seniority {
	failures := changedErrors{log: c.cfg.Logger}
	for pause := time.Duration(0); sleep.For(ctx, pause); pause = checkPeriod / 2 {
		found, err := c.readSeniority(ctx, l)
		c.health.wrote(err)
		if err == nil {
			return found
		}
		failures.note(ctx, "cannot tell which installation is the oldest", err)
	}
	return seniority{}
}

func (c *Controller) readSeniority(ctx context.Context, l *lease) (seniority, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	_, own, err := l.read(ctx)
	if err != nil {
		return seniority{}, fmt.Errorf("read the Lease: %w", err)
	}
	predecessor, err := c.findPredecessor(ctx, l, own)
	return seniority{since: own.GetCreationTimestamp().Time, predecessor: predecessor}, err
}

// findPredecessor returns NAMESPACE/NAME of the Lease of an older installation that the classes may not show, or "" if there is none.
//
// Any namespace can hold a Lease with that name. So an installation looks only once and notes the result, and a stranger
// cannot take away a class that it serves. The note ends when that Lease is deleted.
func (c *Controller) findPredecessor(ctx context.Context, l *lease, own *unstructured.Unstructured) (string, error) {
	noted, hasNote := own.GetAnnotations()[predecessorNote]
	if hasNote && noted == "" {
		return "", nil
	}
	all, err := c.leases().List(ctx, metav1.ListOptions{FieldSelector: "metadata.name=" + l.name})
	if apierrors.IsForbidden(err) && l.installation == "" { // it may have the permissions of an earlier version
		c.cfg.Logger.Warn("cannot look for other controllers of this group id; allow listing Leases with this name in all namespaces", "lease", l.name)
		return noted, nil
	} else if err != nil {
		return "", fmt.Errorf("list the Leases named %s in all namespaces: %w", l.name, err)
	}
	i := slices.IndexFunc(all.Items, func(other unstructured.Unstructured) bool {
		if hasNote {
			return leaseID(&other) == noted
		}
		return c.precedes(&other, own)
	})
	found := ""
	if i >= 0 {
		found = leaseID(&all.Items[i])
	}
	if hasNote && found == noted {
		return found, nil
	}
	annotate(own, predecessorNote, found)
	if _, err := l.leases.Update(ctx, own, metav1.UpdateOptions{}); err != nil {
		return "", fmt.Errorf("update the Lease: %w", err)
	}
	return found, nil
}

// precedes reports whether a Lease is that of an installation that still exists and is at least as old as this one.
// Two releases of the chart do not count for each other, since their classes give their order.
func (c *Controller) precedes(other, own *unstructured.Unstructured) bool {
	if leaseID(other) == leaseID(own) || other.GetCreationTimestamp().After(own.GetCreationTimestamp().Time) {
		return false
	}
	var services []*translate.Object
	if name := other.GetAnnotations()[serviceNote]; name != "" {
		service := c.watcher.get(translate.Key{Kind: "Service", Namespace: other.GetNamespace(), Name: name})
		if service == nil {
			return false
		}
		services = append(services, service)
	} else {
		text, _, _ := unstructured.NestedString(other.Object, "spec", "renewTime")
		if renewed, err := time.Parse(time.RFC3339, text); err != nil || time.Since(renewed) > idleLease {
			return false
		}
		services = c.watcher.services(other.GetNamespace())
	}
	return !c.options.IsChartService(c.watcher.get(c.options.Service)) || !slices.ContainsFunc(services, c.options.IsChartService)
}

func leaseID(lease *unstructured.Unstructured) string {
	return lease.GetNamespace() + "/" + lease.GetName()
}
