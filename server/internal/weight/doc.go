// Package weight estimates from an encoded request what its objects would count towards a group's quota. Decoding
// and validating take about a hundred times the size of a request, so one that cannot fit is refused before.
//
// It also reduces a request to an outline, by which a caller who may not make it is refused just as early.
package weight
