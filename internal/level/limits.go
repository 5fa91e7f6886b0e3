package level

import (
	"regexp"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// dollarKey matches the keys of type var that levels 1 to 3 refuse, and that later levels count by address.
var dollarKey = regexp.MustCompile(`^\$\w+$`)

// lackedLimit returns the path of a field in a limit that levels 1 to 3 refuse because of its value or place, or "".
func lackedLimit(r *musterv1.Resource) string {
	ofConsumer := r.GetConsumer() != nil || r.GetConsumerGroup() != nil
	for _, plugins := range []map[string]*structpb.Struct{
		r.GetConsumer().GetPlugins(), r.GetConsumerGroup().GetPlugins(), r.GetRoute().GetPlugins(),
		r.GetService().GetPlugins(), r.GetPluginConfig().GetPlugins(), r.GetGlobalRule().GetPlugins(),
	} {
		for _, name := range []string{"limit-conn", "limit-count", "limit-req"} {
			if field := lackedLimitField(plugins[name].GetFields(), ofConsumer); field != "" {
				return ".plugins." + name + "." + field
			}
		}
	}
	return ""
}

func lackedLimitField(f map[string]*structpb.Value, ofConsumer bool) string {
	key, kind, status := f["key"].GetStringValue(), f["key_type"].GetStringValue(), f["rejected_code"].GetNumberValue()
	switch {
	case (kind == "" || kind == "var") && dollarKey.MatchString(key):
		return "key"
	case !ofConsumer || (f["policy"] != nil && f["policy"].GetStringValue() != "local"):
		return ""
	case kind != "constant" && key != "" && key != "remote_addr" && key != "consumer_name":
		return "key"
	case status != 0 && status != 429 && status != 503:
		return "rejected_code"
	case f["show_limit_quota_header"] != nil && !f["show_limit_quota_header"].GetBoolValue():
		return "show_limit_quota_header"
	}
	for _, name := range []string{"group", "rejected_msg", "rules"} {
		if f[name] != nil {
			return name
		}
	}
	return ""
}
