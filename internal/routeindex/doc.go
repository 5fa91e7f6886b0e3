// Package routeindex divides the routes of a virtual host into short lists by the beginning of the path. The first
// route of a request's list that matches is the first of all routes that does. Envoy's view and the embedded gateway
// both route by these lists.
package routeindex
