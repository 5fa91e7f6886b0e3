// Package chart is the job of the Helm chart in deploy/helm/muster. It fills the chart's Secrets,
// for which the other pods wait, and creates its groups. Each run finishes what an earlier one left
// undone.
package chart
