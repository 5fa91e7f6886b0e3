package controller

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// roll keeps the workloads at the group's image tag. Kubernetes replaces their pods.
func (c *Controller) roll(ctx context.Context) {
	failures := changedErrors{log: c.cfg.Logger}
	for len(c.cfg.Workloads) > 0 && sleep.For(ctx, checkPeriod) {
		got, err := musterv1.NewAdminServiceClient(c.cfg.Admin).GetGroup(ctx, &musterv1.GetGroupRequest{Group: c.cfg.Group})
		if g := got.GetGroup(); g.GetImageTag() != "" && g.GetManagedBy() == c.manager() {
			for _, workload := range c.cfg.Workloads {
				err = errors.Join(err, c.setTag(ctx, workload, g.GetImageTag()))
			}
		}
		failures.note(ctx, "cannot set the image tag of the data planes", err)
	}
}

func (c *Controller) setTag(ctx context.Context, workload, tag string) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	kind, name, _ := strings.Cut(workload, "/")
	client := c.cfg.Kube.Resource(schema.GroupVersionResource{Group: "apps", Version: "v1", Resource: kind + "s"}).Namespace(c.cfg.Namespace)
	current, err := client.Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	for _, list := range []string{"containers", "initContainers"} {
		containers, _, _ := unstructured.NestedSlice(current.Object, "spec", "template", "spec", list)
		for _, item := range containers {
			container, _ := item.(object)
			if container["name"] != "envoy" {
				continue
			}
			image, err := withTag(fmt.Sprint(container["image"]), tag)
			if err != nil || image == container["image"] {
				return err
			}
			patch, _ := json.Marshal(object{"spec": object{"template": object{"spec": object{list: []object{{"name": "envoy", "image": image}}}}}})
			if _, err = client.Patch(ctx, name, types.StrategicMergePatchType, patch, metav1.PatchOptions{FieldManager: fieldManager}); err == nil {
				c.cfg.Logger.Info("rolling out the data planes", "workload", workload, "image", image)
			}
			return err
		}
	}
	return fmt.Errorf("%s has no container named envoy", workload)
}

// validTag keeps who may change the group from choosing another repository.
var validTag = regexp.MustCompile(`^\w[\w.-]{0,127}$`)

// withTag returns an image with a tag. A digest stays only if the tag does.
func withTag(image, tag string) (string, error) {
	if !validTag.MatchString(tag) {
		return "", fmt.Errorf("the group's image tag %q is not a valid tag, such as v1.40.2", tag)
	}
	name, _, _ := strings.Cut(image, "@")
	if strings.HasSuffix(name, ":"+tag) {
		return image, nil
	}
	if colon := strings.LastIndexByte(name, ':'); colon > strings.LastIndexByte(name, '/') {
		name = name[:colon]
	}
	return name + ":" + tag, nil
}
