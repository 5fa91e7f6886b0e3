package plugin

import (
	"fmt"
	"regexp"

	"github.com/musterhq/muster/resource"
)

// dollarKey matches a key of type var that is written as in a combination. APISIX finds no such variable, and
// counts by address.
var dollarKey = regexp.MustCompile(`^\$\w+$`)

// checkDollarKey refuses such a key where the default of key_type defeats it, and otherwise warns.
func checkDollarKey(config Config) resource.Problems {
	c := limitCountOf(config)
	if c.KeyType != "var" || !dollarKey.MatchString(c.Key) {
		return nil
	}
	return resource.Problems{{
		Path: "key", Code: resource.CodeUnsupported, Warning: config.GetFields()["key_type"] != nil || c.Key == "$remote_addr",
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
		counting += fmt.Sprint(c.RejectedCode, o.global(), o.own != nil, c.WindowType)
		if o.own != nil {
			counting += fmt.Sprint(c.RejectedText, c.Shown)
		}
	}
	o.add(Part{Name: groupsPart, Unique: c.Group, Field: "limit-count.group", Alike: true, Tolerated: true, Config: []byte(counting)})
}
