package apisixapi

import (
	"encoding/json"
	"net/http"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// outlined returns the gRPC method that a route's body leads to, and as much of its request as decides whether a caller
// without write permission is refused, and in which words. Every route with a body writes, or tries a write.
func (c *call) outlined(r route, outline []byte) (string, proto.Message) {
	if !strings.Contains(r.path, adminPath) {
		if r.method == http.MethodPut {
			return musterv1.AdminService_UpdateGroup_FullMethodName, &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: c.r.PathValue("group")}}
		}
		var sent struct{ ID, Name string }
		_ = json.Unmarshal(outline, &sent) // only the audit record needs them
		return musterv1.AdminService_CreateGroup_FullMethodName, &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: sent.ID, Name: sent.Name}}
	}
	req := &musterv1.CommitRequest{Group: c.group}
	if kind := firstKind(r.path, outline); kind != musterv1.Kind_KIND_UNSPECIFIED {
		put := &musterv1.Resource{}
		put.ProtoReflect().Mutable(put.ProtoReflect().Descriptor().Fields().ByName(protoreflect.Name(resource.KindName(kind))))
		req.Changes = []*musterv1.Change{{Action: &musterv1.Change_Put{Put: put}}}
	}
	return musterv1.AdminService_Commit_FullMethodName, req
}

// firstKind returns the kind that a route's path stores, or else the first one that the outline of a configuration lists.
func firstKind(path string, outline []byte) musterv1.Kind {
	if strings.Contains(path, "/credentials") {
		return musterv1.Kind_KIND_CREDENTIAL
	}
	var lists map[string][]json.RawMessage
	if strings.HasSuffix(path, "/validate") {
		_ = json.Unmarshal(outline, &lists) // validate reports what is wrong
	}
	for _, kind := range kinds() {
		if name := resource.KindPlural(kind); strings.Contains(path, adminPath+name) || len(lists[name]) > 0 {
			return kind
		}
	}
	return musterv1.Kind_KIND_UNSPECIFIED
}
