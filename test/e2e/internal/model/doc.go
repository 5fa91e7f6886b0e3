// Package model predicts what APISIX 3.18 does with a request: which route takes it, whether a
// plugin responds, and which upstream gets it. Tests hold the data planes against it.
//
// It is written from APISIX's source, with the router radixtree_host_uri, and must import nothing of
// this module: it would share the compiler's mistakes. It knows only the fields that package random
// generates.
package model
