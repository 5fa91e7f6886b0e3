// Package reduced gives services, upstreams and plugin configs without their details: nodes, labels other than the owner's,
// and times. Details change often, and decide neither which requests a route takes nor its guards. So work for
// each route of an object can be left out while the object's reduced value stays the same.
package reduced
