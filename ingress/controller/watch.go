package controller

import (
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/musterhq/muster/ingress/translate"
	"github.com/musterhq/muster/internal/sleep"
)

// versionPeriod is how long an older version of a kind is watched before the newer ones are tried again.
const versionPeriod = 10 * time.Minute

// classGrace is how long a deleted IngressClass or GatewayClass still counts. Uninstalling deletes them
// just before the controller, which would otherwise empty the group that a reinstall serves.
const classGrace = 30 * time.Second

// watcher holds the objects of the cluster. While the API server is away they stay as they were.
type watcher struct {
	kube      dynamic.Interface
	discovery rest.Interface
	log       *slog.Logger
	// changed is signalled when take has something.
	changed chan struct{}

	mu      sync.Mutex
	objects map[translate.Key]*translate.Object
	// before holds the changed objects as take last returned them, nil for new ones.
	before map[translate.Key]*translate.Object
	// expiring holds the deleted classes that are still among the objects, and until when.
	expiring map[translate.Key]time.Time
	// records are the objects that come from the group, and not from Kubernetes.
	records map[translate.Key]*translate.Object
	// kinds are those that have been listed, or that the cluster does not have.
	kinds map[string]schema.GroupVersionResource
}

func newWatcher(cfg Config) *watcher {
	return &watcher{
		kube: cfg.Kube, discovery: cfg.Discovery, log: cfg.Logger, changed: make(chan struct{}, 1), kinds: map[string]schema.GroupVersionResource{},
		objects: map[translate.Key]*translate.Object{}, before: map[translate.Key]*translate.Object{}, expiring: map[translate.Key]time.Time{},
	}
}

// follow watches a kind, from the time at which the cluster has it.
func (w *watcher) follow(ctx context.Context, kind translate.Kind) {
	for pause := time.Duration(0); sleep.For(ctx, pause); {
		served, err := w.find(ctx, kind)
		switch {
		case err == nil:
			w.inform(ctx, kind, served)
			pause = 100 * time.Millisecond
		case apierrors.IsNotFound(err):
			w.listed(kind, served)
			pause = 10 * time.Second
		case ctx.Err() == nil:
			w.log.Warn("cannot list Kubernetes objects", "kind", kind.Name, "error", err)
			pause = 3 * time.Second
		}
	}
}

// find returns the first version of a kind that the cluster serves.
func (w *watcher) find(ctx context.Context, kind translate.Kind) (served schema.GroupVersionResource, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	for _, version := range kind.Versions {
		served = schema.GroupVersionResource{Group: kind.Group, Version: version, Resource: kind.Resource}
		_, err = w.kube.Resource(served).List(ctx, metav1.ListOptions{Limit: 1})
		if apierrors.IsForbidden(err) && w.absent(ctx, served) {
			err = apierrors.NewNotFound(served.GroupResource(), "")
		}
		if !apierrors.IsNotFound(err) {
			break
		}
	}
	return served, err
}

// absent reports whether the cluster is known to lack a resource. The API server checks permissions first, so
// a role that was written for an earlier release gets Forbidden for newer kinds, installed or not. One that is
// installed must be waited for: its objects may restrict routes.
func (w *watcher) absent(ctx context.Context, r schema.GroupVersionResource) bool {
	if w.discovery == nil || r.Group == "" {
		return false
	}
	body, err := w.discovery.Get().AbsPath("/apis", r.Group, r.Version).DoRaw(ctx)
	var list metav1.APIResourceList
	if err != nil || json.Unmarshal(body, &list) != nil || list.GroupVersion == "" {
		return apierrors.IsNotFound(err)
	}
	return !slices.ContainsFunc(list.APIResources, func(has metav1.APIResource) bool { return has.Name == r.Resource })
}

// inform watches a version of a kind until the cluster stops serving it, as after an upgrade of its
// CRD, or until it is time to look for a newer one.
func (w *watcher) inform(ctx context.Context, kind translate.Kind, served schema.GroupVersionResource) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	if served.Version != kind.Versions[0] {
		defer time.AfterFunc(versionPeriod, stop).Stop()
	}
	stopIfGone := func(err error) error {
		if apierrors.IsNotFound(err) {
			stop()
		}
		return err
	}
	selected := func(o metav1.ListOptions) metav1.ListOptions {
		if kind.Name == "Secret" {
			o.FieldSelector = "type!=helm.sh/release.v1,type!=kubernetes.io/service-account-token"
		}
		return o
	}
	store, informer := cache.NewInformerWithOptions(cache.InformerOptions{
		ObjectType: &unstructured.Unstructured{},
		ListerWatcher: &cache.ListWatch{
			ListWithContextFunc: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
				list, err := w.kube.Resource(served).List(ctx, selected(o))
				return list, stopIfGone(err)
			},
			WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
				events, err := w.kube.Resource(served).Watch(ctx, selected(o))
				return events, stopIfGone(err)
			},
		},
		Transform: func(o any) (any, error) { return w.decode(kind, o), nil },
		Handler: cache.ResourceEventHandlerFuncs{
			AddFunc:    func(o any) { w.set(kind, o, o) },
			UpdateFunc: func(_, o any) { w.set(kind, o, o) },
			DeleteFunc: func(o any) { w.set(kind, o, nil) },
		},
	})
	w.switchVersion(kind, served)
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { informer.RunWithContext(ctx) })
	if cache.WaitForCacheSync(ctx.Done(), informer.HasSynced) {
		w.adopt(kind, served.Version, store)
		w.listed(kind, served)
	}
}

// adopt records the version of a new informer, and removes the objects that were deleted before it began.
func (w *watcher) adopt(kind translate.Kind, version string, store cache.Store) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for key := range w.objects {
		if key.Kind != kind.Name {
			continue
		}
		if _, exists, _ := store.GetByKey(cache.NewObjectName(key.Namespace, key.Name).String()); !exists { // a store in memory does not fail
			w.store(key, nil)
		}
	}
	served := kind.Served(version)
	w.store(served.Key(), served)
}

// decode leaves an object that cannot be read as it is: an error would stop the list of all others.
func (w *watcher) decode(kind translate.Kind, o any) any {
	if u, raw := o.(*unstructured.Unstructured); raw {
		decoded, err := kind.Decode(u.Object)
		if err == nil {
			return decoded
		}
		w.log.Error("a Kubernetes object is ignored", "error", err)
	}
	return o
}

// set stores the new version of an object, or removes the object if there is none.
func (w *watcher) set(kind translate.Kind, named, version any) {
	name, _ := cache.DeletionHandlingObjectToName(named) // the informer has found the name before
	key := translate.Key{Kind: kind.Name, Namespace: name.Namespace, Name: name.Name}
	o, _ := version.(*translate.Object)
	w.mu.Lock()
	defer w.mu.Unlock()
	if o == nil && (kind.Name == "IngressClass" || kind.Name == "GatewayClass") {
		w.expiring[key] = time.Now().Add(classGrace)
		return
	}
	delete(w.expiring, key)
	w.store(key, o)
}

// store needs the lock.
func (w *watcher) store(key translate.Key, o *translate.Object) {
	if _, noted := w.before[key]; !noted {
		w.before[key] = w.objects[key]
	}
	if w.objects[key] = o; o == nil {
		delete(w.objects, key)
	}
	if w.before[key] == o { // it came and went
		delete(w.before, key)
	}
	signal(w.changed)
}

// setRecords replaces the objects of [translate.Plan.Records]. Of two with one name the later counts.
func (w *watcher) setRecords(records []*translate.Object) {
	w.mu.Lock()
	defer w.mu.Unlock()
	before := w.records
	w.records = map[translate.Key]*translate.Object{}
	for _, o := range records {
		w.records[o.Key()] = o
	}
	for key := range before {
		if w.records[key] == nil {
			w.store(key, nil)
		}
	}
	for key, o := range w.records {
		if before[key] == nil || !maps.Equal(before[key].Labels, o.Labels) {
			w.store(key, o)
		}
	}
}

// change is that of one object. before is nil for a new one, after for a deleted one.
type change struct{ before, after *translate.Object }

// take returns the changes since the last call.
func (w *watcher) take() []change {
	w.mu.Lock()
	defer w.mu.Unlock()
	for key, end := range w.expiring {
		if time.Now().After(end) {
			delete(w.expiring, key)
			w.store(key, nil)
		}
	}
	var changes []change
	for key, before := range w.before {
		changes = append(changes, change{before, w.objects[key]})
	}
	w.before = map[translate.Key]*translate.Object{} // a cleared map would keep the size of the first list
	return changes
}

func (w *watcher) listed(kind translate.Kind, served schema.GroupVersionResource) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.kinds[kind.Name] = served
}

// switchVersion changes the version of a kind that counts as listed. It must precede the informer's first object,
// whose status would otherwise be written to a version that is not served, and never again.
func (w *watcher) switchVersion(kind translate.Kind, served schema.GroupVersionResource) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, listed := w.kinds[kind.Name]; listed {
		w.kinds[kind.Name] = served
	}
}

// complete reports whether all kinds have been listed. A plan of fewer would delete what is in use.
func (w *watcher) complete() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.kinds) == len(translate.Kinds())
}

// get returns the newest version of an object, nil if there is none.
func (w *watcher) get(key translate.Key) *translate.Object {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.objects[key]
}

func (w *watcher) services(namespace string) (all []*translate.Object) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for key, o := range w.objects {
		if key.Kind == "Service" && key.Namespace == namespace {
			all = append(all, o)
		}
	}
	return all
}

// client returns the API for the objects of a kind and namespace.
func (w *watcher) client(key translate.Key) dynamic.ResourceInterface {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.kube.Resource(w.kinds[key.Kind]).Namespace(key.Namespace)
}
