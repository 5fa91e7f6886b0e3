package cli

import (
	"cmp"
	"context"
	"regexp"
	"time"

	"github.com/musterhq/muster/internal/apply"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// generatedMention matches the ways in which a rollout's texts name an object with a generated id: `route/ID`,
// `route ID` and `route "ID"`.
var generatedMention = regexp.MustCompile(`\b([a-z_]+)[/ ]"?([0-9a-f]{40})\b"?`)

// rolloutNamer returns a function that replaces generated ids in a text about a rollout by names. It asks for
// 20 objects at most, and keeps the ids of the others.
func (c *client) rolloutNamer(ctx context.Context) func(r *musterv1.Rollout, text string) string {
	return c.namerWith(ctx, apply.Names{})
}

// namerWith is rolloutNamer with some names that are known already.
func (c *client) namerWith(ctx context.Context, called apply.Names) func(r *musterv1.Rollout, text string) string {
	most := len(called) + 20
	return func(r *musterv1.Rollout, text string) string {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		return generatedMention.ReplaceAllStringFunc(text, func(mention string) string {
			key, err := resource.ParseKey(generatedMention.ReplaceAllString(mention, "$1/$2"))
			if _, asked := called[key]; err == nil && !asked && len(called) < most {
				called[key] = ""
				for _, revision := range []uint64{r.GetId(), max(r.GetId(), 1) - 1} { // the candidate, then what it deleted
					if resp, err := c.GetResource(ctx, &musterv1.GetResourceRequest{Group: c.Group, Key: key.Proto(), Revision: revision}); err == nil {
						called.Learn(resp.GetResource().GetResource())
						break
					}
				}
			}
			return cmp.Or(called[key], mention)
		})
	}
}
