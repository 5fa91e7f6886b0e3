package chart

import "github.com/musterhq/muster/internal/release"

// `helm upgrade --reuse-values` brings the value `level` from the chart of 0.7, so this one accepts 0 and 7. Remove it from
// values.schema.json, templates/_shared.tpl and scripts/chart.sh.
const _ = uint(8 - release.Current)
