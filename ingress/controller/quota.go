package controller

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/convert"
	"github.com/musterhq/muster/ingress/translate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// tooMuch reports whether the server refused a transaction as a whole, and may take a part of it.
func tooMuch(err error) bool {
	s := status.Convert(err)
	waiting := slices.ContainsFunc(s.Details(), func(detail any) bool { _, is := detail.(*errdetails.RetryInfo); return is })
	return !waiting && (s.Code() == codes.ResourceExhausted || s.Code() == codes.InvalidArgument)
}

// whyWaiting explains a refusal of which [tooMuch] holds. One that names no object is not always about size.
func whyWaiting(err error) string {
	if slices.ContainsFunc(violationsOf(err), func(v *errdetails.BadRequest_FieldViolation) bool { return v.GetReason() != resource.CodeTooLarge }) {
		return "the changes of its namespace are not valid together: " + status.Convert(err).Message()
	}
	return "the changes of its namespace do not fit into the group: " + status.Convert(err).Message()
}

// hasEndpoints reports whether a key is that of a stored object that must follow its pods in any case.
func (g *group) hasEndpoints(plan *translate.Plan, key resource.Key) bool {
	return (key.Kind == musterv1.Kind_KIND_UPSTREAM || key.Kind == musterv1.Kind_KIND_STREAM_ROUTE) && plan.Items[key] != nil && g.digests[key] != ""
}

// commitWhatFits follows a transaction that was too much. It holds back one namespace after the other,
// the largest change first, until the server takes the rest. Then it offers each of them again.
func (g *group) commitWhatFits(ctx context.Context, whole *transaction, err error) (*transaction, error) {
	sizes := map[string]int{}
	for key := range whole.keys {
		if namespace := g.namespaces[key]; namespace != "" && !g.hasEndpoints(whole.plan, key) {
			r, _ := whole.offer(key) // a route is compiled for each host and URI, to about 2 KiB
			sizes[namespace] += (proto.Size(r) + 2048) * max(1, len(r.GetRoute().GetHosts())) * max(1, len(r.GetRoute().GetUris()))
		}
	}
	order := slices.SortedFunc(maps.Keys(sizes), func(a, b string) int { return cmp.Or(cmp.Compare(sizes[b], sizes[a]), cmp.Compare(a, b)) })
	why, done := whyWaiting(err), whole
	attempt := func(held []string) error {
		tx := newTransaction(whole.plan, g.digests, slices.AppendSeq(sortedKeys(whole.keys), maps.Keys(done.keys)))
		tx.settings, tx.waiting, tx.why = whole.settings, held, why
		if tx.settings != nil {
			tx.keys[resource.SettingsKey()] = true
		}
		err := g.holdBack(ctx, tx)
		if err == nil {
			err = g.commit(ctx, tx)
		}
		if err == nil {
			done = tx
		}
		return err
	}
	n := 0
	for ; n < len(order) && tooMuch(err); n++ {
		err = attempt(order[:n+1])
	}
	for n -= 2; n >= 0 && err == nil; n-- {
		if err = attempt(slices.DeleteFunc(slices.Clone(done.waiting), func(namespace string) bool { return namespace == order[n] })); tooMuch(err) {
			err = nil
		}
	}
	return done, err
}

// holdBack takes the changes of the waiting namespaces out of a transaction, and closes the stored routes
// that would lack a guard.
func (g *group) holdBack(ctx context.Context, tx *transaction) error {
	var unguarded, removed []resource.Key
	lacksGuard := map[string]bool{}
	for _, key := range sortedKeys(tx.keys) {
		item, namespace := tx.plan.Items[key], g.namespaces[key]
		fits := func(owner translate.Key) bool { return !slices.Contains(tx.waiting, owner.Namespace) }
		switch {
		// What an object of unknown origin was for may be waiting too.
		case key == resource.SettingsKey(), !slices.Contains(tx.waiting, namespace) && (item != nil || namespace != ""):
		case g.hasEndpoints(tx.plan, key), key.Kind == musterv1.Kind_KIND_UPSTREAM && slices.ContainsFunc(tx.plan.Owners(key), fits):
		case key.Kind == musterv1.Kind_KIND_CONSUMER || key.Kind == musterv1.Kind_KIND_CREDENTIAL: // the old version may admit more
			if item != nil && tx.refusals[key] == nil {
				tx.refuse(key, refusal{message: tx.why})
				tx.closeGuarded([]resource.Key{key})
			}
		case item == nil:
			tx.held[key], removed = nil, append(removed, key)
		default:
			stored, err := g.stored(ctx, key)
			if err != nil {
				return err
			}
			tx.held[key] = nil
			if addsGuard(stored, item.Resource) {
				lacksGuard[namespace], lacksGuard[""], unguarded = true, true, append(unguarded, key)
				if stored != nil || key.Kind != musterv1.Kind_KIND_SERVICE { // a new service has only changed routes
					unguarded = append(unguarded, tx.plan.Guarded(key)...)
				}
			}
		}
	}
	// The guarded route may be the successor of a removed one.
	removed = slices.DeleteFunc(removed, func(key resource.Key) bool { return !lacksGuard[g.namespaces[key]] })
	for _, key := range append(unguarded, removed...) {
		if key.Kind != musterv1.Kind_KIND_ROUTE {
			continue
		}
		stored, err := g.stored(ctx, key)
		if err != nil {
			return err
		}
		tx.keys[key], tx.held[key] = true, nil
		if stored != nil {
			tx.held[key] = translate.Closed(stored.GetRoute())
		}
	}
	return nil
}

// stored returns an object of the group, nil if it has none.
func (g *group) stored(ctx context.Context, key resource.Key) (*musterv1.Resource, error) {
	if g.digests[key] == "" {
		return nil, nil
	}
	got, err := g.admin.GetResource(ctx, &musterv1.GetResourceRequest{Group: g.id, Key: key.Proto()})
	if err != nil {
		return nil, fmt.Errorf("read %s of the group %s: %w", key, g.id, err)
	}
	return got.GetResource().GetResource(), nil
}

// addsGuard reports whether the planned version of an object may refuse requests that the stored one admits.
func addsGuard(stored, planned *musterv1.Resource) bool {
	was, now := stored.GetRoute(), planned.GetRoute()
	before := resourcePlugins(stored)
	for name, config := range resourcePlugins(planned) {
		endsHost := name == "mocking" && config.GetFields()["response_status"].GetNumberValue() == http.StatusNotFound
		if convert.IsGuard(name) && !endsHost && !proto.Equal(before[name], config) {
			return true
		}
	}
	newClientCheck := planned.GetSsl().GetClient() != nil && !proto.Equal(stored.GetSsl().GetClient(), planned.GetSsl().GetClient())
	newPluginConfig := now.GetPluginConfigId() != "" && now.GetPluginConfigId() != was.GetPluginConfigId()
	newAddresses := len(now.GetRemoteAddrs()) > 0 && !slices.Equal(now.GetRemoteAddrs(), was.GetRemoteAddrs())
	otherService := was != nil && now.GetServiceId() != was.GetServiceId()
	return newClientCheck || newPluginConfig || newAddresses || otherService
}

func resourcePlugins(r *musterv1.Resource) map[string]*structpb.Struct {
	all := map[string]*structpb.Struct{}
	maps.Copy(all, r.GetRoute().GetPlugins())
	maps.Copy(all, r.GetService().GetPlugins())
	maps.Copy(all, r.GetPluginConfig().GetPlugins())
	maps.Copy(all, r.GetGlobalRule().GetPlugins())
	return all
}
