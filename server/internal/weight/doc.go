// Package weight estimates from an encoded request what its objects would count towards a group's quota. Decoding
// and validating take about a hundred times the size of a request, so one that cannot fit is refused before.
package weight
