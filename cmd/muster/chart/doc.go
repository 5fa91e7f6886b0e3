// Package chart is the job of the Helm chart in deploy/helm/muster. It fills the chart's Secrets,
// for which the other pods wait, creates its groups, and repairs the release after the loss of
// volumes. A run changes nothing that is in order, and finishes what an earlier one left undone.
package chart
