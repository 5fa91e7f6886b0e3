package admin

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// errManaged refuses a transaction of another than the group's manager.
var errManaged = errors.New("is managed by")

// checkManager refuses people, whose manager is empty, while a controller has claimed the group, and
// controllers that have not claimed it. It prevents mistakes; roles say who may write.
func checkManager(g *musterv1.Group, manager string) error {
	switch by := g.GetManagedBy(); {
	case manager == by, manager == "" && by == state.ManagedManually:
		return nil
	case manager != "":
		return fmt.Errorf("group %q %w %q, not by %q", g.GetId(), errManaged, by, manager)
	default:
		return fmt.Errorf("group %q %w %s: change the objects there, or pause the controller with `muster group update %[1]s --managed-by manual`", g.GetId(), errManaged, by)
	}
}

// tagVersion finds the version in tags such as v1.40.0, distroless-v1.40.0 and v1.40-latest.
var tagVersion = regexp.MustCompile(`[0-9]+(\.[0-9]+)+`)

// markVersions adds a warning to the Envoys whose version is not that of the group's image_tag.
func markVersions(g *musterv1.Group, planes []*musterv1.DataPlane) []*musterv1.DataPlane {
	wanted := tagVersion.FindString(g.GetImageTag())
	for i, dp := range planes {
		version, envoy := strings.CutPrefix(dp.GetUserAgent(), "envoy/")
		if wanted == "" || !envoy || dp.GetState() == musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE || strings.HasPrefix(tagVersion.FindString(version)+".", wanted+".") {
			continue
		}
		planes[i] = proto.CloneOf(dp)
		planes[i].Warnings = append(planes[i].Warnings, fmt.Sprintf("runs Envoy %s, and the group's image tag is %s", version, g.GetImageTag()))
	}
	return planes
}
