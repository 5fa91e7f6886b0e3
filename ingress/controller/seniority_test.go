package controller

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"

	"github.com/musterhq/muster/ingress/translate"
)

// leaseAPI has the Leases of the controller's namespace, and lists those of others too.
type leaseAPI struct {
	namespace
	others []unstructured.Unstructured
	err    error
}

func (a *leaseAPI) Resource(schema.GroupVersionResource) dynamic.NamespaceableResourceInterface {
	return a
}

func (a *leaseAPI) Namespace(string) dynamic.ResourceInterface { return a }

func (a *leaseAPI) List(context.Context, metav1.ListOptions) (*unstructured.UnstructuredList, error) {
	list := &unstructured.UnstructuredList{Items: []unstructured.Unstructured{*a.leases["muster-ingress-edge"]}}
	list.Items = append(list.Items, a.others...)
	return list, a.err
}

// agedLease returns a Lease that names a Service, unless that is empty.
func agedLease(namespace, service string, age, idle time.Duration) unstructured.Unstructured {
	lease := unstructured.Unstructured{Object: object{"spec": object{"renewTime": time.Now().Add(-idle).UTC().Format(metav1.RFC3339Micro)}}}
	lease.SetNamespace(namespace)
	lease.SetName("muster-ingress-edge")
	lease.SetCreationTimestamp(metav1.NewTime(time.Now().Add(-age)))
	if service != "" {
		annotate(&lease, serviceNote, service)
	}
	return lease
}

// juniorController has a Lease that is one day old. Each namespace has the Service planes, which is the chart's in "chart" and "other-chart".
func juniorController(t *testing.T, own, installation string) (*Controller, *leaseAPI) {
	lease := agedLease(own, "planes", 24*time.Hour, 0)
	api := &leaseAPI{namespace: namespace{leases: map[string]*unstructured.Unstructured{lease.GetName(): &lease}}}
	c, err := New(Config{Kube: api, Logger: slog.New(slog.DiscardHandler), Group: "edge", Installation: installation, Namespace: own, Service: "planes"})
	if err != nil {
		t.Fatal(err)
	}
	chart := map[string]string{"app.kubernetes.io/name": "muster", "app.kubernetes.io/component": "envoy-edge", "app.kubernetes.io/instance": "a"}
	for name, labels := range map[string]map[string]string{"chart": chart, "other-chart": chart, "plain": nil, "old": nil} {
		service := &translate.Object{TypeMeta: metav1.TypeMeta{Kind: "Service"}, ObjectMeta: metav1.ObjectMeta{Namespace: name, Name: "planes", Labels: labels}}
		c.watcher.objects[service.Key()] = service
	}
	return c, api
}

func TestSeniority_AnOlderInstallationThatExistsIsThePredecessor(t *testing.T) {
	const old, young = 48 * time.Hour, time.Hour
	for _, c := range []struct {
		name, own string
		other     unstructured.Unstructured
		want      bool
	}{
		{"without the chart", "chart", agedLease("old", "planes", old, 0), true},
		{"its controller is down", "chart", agedLease("old", "planes", old, young), true},
		{"its Service is gone", "chart", agedLease("old", "gone", old, 0), false},
		{"younger", "chart", agedLease("old", "planes", young, 0), false},
		{"of an earlier version", "chart", agedLease("old", "", old, 0), true},
		{"left behind by an earlier version", "chart", agedLease("old", "", old, young), false},
		{"two releases", "chart", agedLease("other-chart", "planes", old, 0), false},
		{"a release of an earlier version", "chart", agedLease("other-chart", "", old, 0), false},
		{"a release before a controller without the chart", "plain", agedLease("chart", "planes", old, 0), true},
	} {
		controller, api := juniorController(t, c.own, "")
		api.others = []unstructured.Unstructured{c.other}
		got, err := controller.readSeniority(t.Context(), controller.newLease())
		if err != nil || (got.predecessor == leaseID(&c.other)) != c.want || time.Since(got.since).Round(time.Hour) != 24*time.Hour {
			t.Errorf("%s: got %+v, %v", c.name, got, err)
		}
	}
}

func TestSeniority_OnlyTheFirstLookCounts(t *testing.T) {
	running := []unstructured.Unstructured{agedLease("old", "", 48*time.Hour, 0)}
	idle := []unstructured.Unstructured{agedLease("old", "", 48*time.Hour, time.Hour)}
	controller, api := juniorController(t, "chart", "a")
	for _, step := range []struct {
		name   string
		others []unstructured.Unstructured
		want   string
	}{
		{"at first", running, "old/muster-ingress-edge"},
		{"while that controller is down", idle, "old/muster-ingress-edge"},
		{"its Lease is deleted", nil, ""},
		{"a stranger's old Lease comes to life", running, ""},
	} {
		api.others = step.others
		got, err := controller.readSeniority(t.Context(), controller.newLease())
		if err != nil || got.predecessor != step.want {
			t.Errorf("%s: got %+v, %v", step.name, got, err)
		}
	}
}

func TestSeniority_OnlyAControllerWithoutANameMayLackThePermission(t *testing.T) {
	for installation, works := range map[string]bool{"": true, "a": false} {
		controller, api := juniorController(t, "plain", installation)
		api.err = apierrors.NewForbidden(schema.GroupResource{}, "", errors.New("no rule"))
		if _, err := controller.readSeniority(t.Context(), controller.newLease()); (err == nil) != works {
			t.Errorf("installation %q: got %v", installation, err)
		}
		api.err, api.others = nil, []unstructured.Unstructured{agedLease("old", "planes", 48*time.Hour, 0)}
		got, err := controller.readSeniority(t.Context(), controller.newLease())
		if err != nil || got.predecessor == "" {
			t.Errorf("installation %q, with the permission: got %+v, %v", installation, got, err)
		}
	}
}
