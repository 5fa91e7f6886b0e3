// Package health judges a group's upstreams by what its data planes report. Summaries, lists, traces, doctor and the
// metrics all ask it, so they agree.
//
// Data planes report only the nodes that are down. An upstream is therefore healthy only if it has an active check,
// and some data plane that has the upstream sends a complete report. One without a check is down or degraded while
// its connections fail, and otherwise not checked.
package health
