package upgrade

import (
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// forwardedCredentials lists the authentication plugins that leave out hide_credentials. A node may check the credential again.
func forwardedCredentials(r *musterv1.Resource) (omissions []omission) {
	for _, c := range plugin.Of(resource.KeyOf(r), resource.WhereRoute, resource.RequestPlugins(r)) {
		for _, p := range plugin.HiddenPlaces(c) {
			if p.Explicit || p.InQuery {
				continue
			}
			path := "plugins." + c.Name
			if p.Path != "" {
				path += "." + p.Path
			}
			omissions = append(omissions, omission{
				path:   path + ".hide_credentials",
				effect: "no longer sends the credentials of " + p.Plugin + " to its nodes",
				remedy: "add hide_credentials: true, or hide_credentials: false if the nodes need the credentials",
			})
		}
	}
	return omissions
}
