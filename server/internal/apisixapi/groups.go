package apisixapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/google/uuid"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// gatewayGroup is a group in API7's form. In a request, nil means that the field is not given.
type gatewayGroup struct {
	ID          string            `json:"id"`
	Name        *string           `json:"name"`
	Description *string           `json:"description,omitempty"`
	Labels      map[string]string `json:"labels,omitempty"`
	ImageTag    *string           `json:"image_tag,omitempty"`
	Type        string            `json:"type"`
	Prefix      string            `json:"prefix"`
	ManagedBy   string            `json:"managed_by,omitempty"`

	// Set by the server, and ignored in requests.
	Status    int    `json:"status"`
	Revision  uint64 `json:"revision"`
	CreatedAt int64  `json:"created_at"`
	UpdatedAt int64  `json:"updated_at"`
}

func groupOf(g *musterv1.Group) gatewayGroup {
	unlessEmpty := func(s string) *string {
		if s == "" {
			return nil
		}
		return &s
	}
	return gatewayGroup{
		ID: g.GetId(), Name: new(g.GetName()), Description: unlessEmpty(g.GetDescription()), Labels: g.GetLabels(), ImageTag: unlessEmpty(g.GetImageTag()),
		Type: g.GetType(), Prefix: g.GetControlPlaneKeyPrefix(), ManagedBy: g.GetManagedBy(),
		Status: 1, Revision: g.GetRevision(), CreatedAt: g.GetCreatedAt().GetSeconds(), UpdatedAt: g.GetUpdatedAt().GetSeconds(),
	}
}

// readGroup returns the group in the body, and those of its given fields that can change.
func (c *call) readGroup() (g *musterv1.Group, mask []string, err error) {
	var sent gatewayGroup
	dec := json.NewDecoder(bytes.NewReader(c.body))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&sent); err != nil {
		return nil, nil, invalid("the gateway group is not valid: %.300s", strings.TrimPrefix(err.Error(), "json: "))
	}
	given := func(name string, value *string) string {
		if value == nil {
			return ""
		}
		mask = append(mask, name)
		return *value
	}
	g = &musterv1.Group{
		Id: sent.ID, Name: given("name", sent.Name), Description: given("description", sent.Description), ImageTag: given("image_tag", sent.ImageTag),
		Labels: sent.Labels, Type: sent.Type, ControlPlaneKeyPrefix: sent.Prefix, ManagedBy: &sent.ManagedBy,
	}
	if sent.Labels != nil {
		mask = append(mask, "labels")
	}
	return g, mask, nil
}

func (c *call) listGroups(ctx context.Context) (reply, error) {
	f, err := c.filter()
	if err != nil {
		return reply{}, err
	}
	resp, err := c.admin.ListGroups(ctx, &musterv1.ListGroupsRequest{})
	if err != nil {
		return reply{}, err
	}
	all := []gatewayGroup{}
	for _, g := range resp.GetGroups() {
		// The name must match exactly: adc writes to the first group of the list.
		named := !c.query.Has("name") || c.query.Get("name") == g.GetName() || c.query.Get("name") == g.GetId()
		if named && f.finds(g.GetId(), g.GetName(), g.GetDescription()) && f.matchesLabels(g.GetLabels()) {
			all = append(all, groupOf(g))
		}
	}
	return listPage(c, all)
}

func listPage[T any](c *call, all []T) (reply, error) {
	page, err := paged(c.query, all)
	if err != nil {
		return reply{}, err
	}
	return ok(object{"list": page, "total": len(all)})
}

func (c *call) getGroup(ctx context.Context) (reply, error) {
	resp, err := c.admin.GetGroup(ctx, &musterv1.GetGroupRequest{Group: c.r.PathValue("group")})
	if err != nil {
		return reply{}, err
	}
	return ok(object{"value": groupOf(resp.GetGroup())})
}

var validGroupID = regexp.MustCompile(`^[A-Za-z0-9._-]{0,64}$`)

func (c *call) createGroup(ctx context.Context) (reply, error) {
	g, _, err := c.readGroup()
	if err != nil {
		return reply{}, err
	}
	if g.GetId() == "" && !validGroupID.MatchString(g.GetName()) { // otherwise the name is the id
		g.Id = uuid.NewString()
	}
	return c.create(ctx, g)
}

const notManagedHere = "managed_by cannot be changed here; use `muster group update --managed-by`"

func (c *call) create(ctx context.Context, g *musterv1.Group) (reply, error) {
	if g.GetManagedBy() != "" {
		return reply{}, invalid(notManagedHere)
	}
	resp, err := c.admin.CreateGroup(ctx, &musterv1.CreateGroupRequest{Group: g, RequestId: uuid.NewString()})
	if err != nil {
		return reply{}, err
	}
	return reply{http.StatusCreated, object{"value": groupOf(resp.GetGroup())}}, nil
}

// putGroup changes only the given fields, because a7 sends only those that change.
func (c *call) putGroup(ctx context.Context) (reply, error) {
	g, mask, err := c.readGroup()
	if err != nil {
		return reply{}, err
	}
	name := c.r.PathValue("group")
	resp, err := c.admin.GetGroup(ctx, &musterv1.GetGroupRequest{Group: name})
	old := resp.GetGroup()
	differs := func(sent, stored string) bool { return sent != "" && sent != stored }
	switch id := cmp.Or(old.GetId(), name); {
	case err != nil && status.Code(err) != codes.NotFound:
		return reply{}, err
	case differs(g.GetId(), id):
		return reply{}, invalid("the id in the body differs from the one in the URL")
	case old == nil:
		g.Id = id
		return c.create(ctx, g)
	case differs(g.GetType(), old.GetType()), differs(g.GetControlPlaneKeyPrefix(), old.GetControlPlaneKeyPrefix()):
		return reply{}, invalid("the type and the prefix of a group cannot be changed; create another group")
	case differs(g.GetManagedBy(), old.GetManagedBy()):
		return reply{}, invalid(notManagedHere)
	case len(mask) == 0:
		return reply{}, invalid("the body has none of the fields that can be changed: name, description, labels, image_tag")
	}
	g.Id, g.ManagedBy = old.GetId(), nil
	updated, err := c.admin.UpdateGroup(ctx, &musterv1.UpdateGroupRequest{Group: g, UpdateMask: mask, RequestId: uuid.NewString()})
	if err != nil {
		return reply{}, err
	}
	return ok(object{"value": groupOf(updated.GetGroup())})
}

func (c *call) deleteGroup(ctx context.Context) (reply, error) {
	force, err := c.flag("force")
	if err != nil {
		return reply{}, err
	}
	resp, err := c.admin.DeleteGroup(ctx, &musterv1.DeleteGroupRequest{Group: c.r.PathValue("group"), Force: force, RequestId: uuid.NewString()})
	if err != nil {
		return reply{}, err
	}
	body := object{}
	if offline := append(resp.GetOfflineDataPlanes(), resp.GetOfflineRelays()...); len(offline) > 0 {
		body["warnings"] = []string{"these data planes and relays were offline, and keep serving the group: " + strings.Join(offline, ", ")}
	}
	return ok(body)
}

// instance is a data plane. Status has API7's terms, and State muster's.
type instance struct {
	ID                string `json:"id"`
	GatewayGroupID    string `json:"gateway_group_id"`
	IP                string `json:"ip,omitempty"`
	Version           string `json:"version"`
	Status            string `json:"status"`
	State             string `json:"state"`
	Revision          uint64 `json:"revision"`
	LastHeartbeatTime int64  `json:"last_heartbeat_time"`
}

func (c *call) listInstances(ctx context.Context) (reply, error) {
	resp, err := c.fleet.ListDataPlanes(ctx, &musterv1.ListDataPlanesRequest{Group: c.r.PathValue("group")})
	if err != nil {
		return reply{}, err
	}
	all := []instance{}
	for _, dp := range resp.GetDataPlanes() {
		ip, _, _ := net.SplitHostPort(dp.GetAddress()) // a Unix socket has none
		all = append(all, instance{
			ID: dp.GetId(), GatewayGroupID: dp.GetGroup(), IP: ip, Version: dp.GetUserAgent(), Status: instanceStatus(dp),
			State: strings.ToLower(strings.TrimPrefix(dp.GetState().String(), "DATA_PLANE_STATE_")), Revision: dp.GetRevision(), LastHeartbeatTime: dp.GetLastSeen().GetSeconds(),
		})
	}
	slices.SortFunc(all, func(a, b instance) int { return strings.Compare(a.ID, b.ID) })
	return listPage(c, all)
}

func instanceStatus(dp *musterv1.DataPlane) string {
	switch {
	case dp.GetState() == musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED:
		return "Healthy"
	case dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE:
		return "OnlyHeartbeat"
	case dp.GetOfflineReason() == musterv1.OfflineReason_OFFLINE_REASON_STOPPED:
		return "Offline"
	}
	return "LostConnection"
}
