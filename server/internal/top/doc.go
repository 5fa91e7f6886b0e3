// Package top keeps the last minutes of the traffic of watched groups, in the leader's memory. DESIGN.md explains how
// a watch reaches the data planes and how it ends.
package top
