package plugin

import (
	"fmt"
	"regexp"

	"github.com/musterhq/muster/resource"
)

// On Envoy a local limit-count is a token bucket, which starts full and refills while its first window lasts. APISIX's
// fixed windows also pass twice the count around a window's end, so the two differ only where single requests
// matter: in quotas, and in small limits that pass more than one extra request.
const (
	smallLimit  = 10   // requests
	quotaWindow = 3600 // seconds
)

// warnOfBuckets reports the local limits that pass noticeably more than in APISIX.
func warnOfBuckets(config Config) resource.Problems {
	if isShared(config) {
		return nil
	}
	var problems resource.Problems
	limit := limitCountOf(config)
	for i, c := range limit.all() {
		p := resource.Problem{Code: resource.CodeUnsupported, Hint: "for fixed windows, " + sharedHint, Warning: true}
		most := fmt.Sprintf("with policy local Envoy's counter refills evenly, so up to %d requests pass in the first %d s", 2*int64(c.Count)-1, c.TimeWindow)
		switch {
		case c.TimeWindow >= quotaWindow:
			p.Path, p.Message = "time_window", most+"; Envoy also resets it when another local limit of the group changes"
		case c.Count > 2 && c.Count <= smallLimit:
			p.Path, p.Message = "count", most
		default:
			continue
		}
		if limit.Rules != nil {
			p.Path = fmt.Sprintf("rules[%d].%s", i, p.Path)
		}
		problems = append(problems, p)
	}
	return problems
}

// dollarKey matches a key of type var that is written as in a combination. APISIX finds no such variable, and
// counts by address.
var dollarKey = regexp.MustCompile(`^\$\w+$`)

func warnOfDollarKey(config Config) resource.Problems {
	if c := limitCountOf(config); c.KeyType != "var" || !dollarKey.MatchString(c.Key) {
		return nil
	}
	return resource.Problems{{
		Path: "key", Code: resource.CodeUnsupported, Warning: true,
		Message: "names no variable, so requests are counted by address, as in APISIX", Hint: "remove the $, or set key_type: var_combination",
	}}
}

// groupsPart holds how the limits with each group name count.
const groupsPart = "limit-groups"

// claimGroup refuses limits with one group name that would not share a counter.
func (o *Output) claimGroup(config Config) {
	c := limitCountOf(config)
	if c.Group == "" {
		return
	}
	counters, _ := sharedCounters(config, "")
	counting := fmt.Sprint(policyOf(config), counters)
	switch {
	case inRedis(config):
		redis := redisOf(config)
		counting += fmt.Sprint(redis.Addresses, redis.Master, redis.Database, config.withDefaults()["window_type"])
	case !isShared(config): // each filter has its own counters
		counting += fmt.Sprint(c.RejectedCode, o.global(), o.own != nil)
		if o.own != nil {
			counting += fmt.Sprint(c.RejectedText, c.Shown)
		}
	}
	o.add(Part{Name: groupsPart, Unique: c.Group, Field: "limit-count.group", Alike: true, Tolerated: true, Config: []byte(counting)})
}
