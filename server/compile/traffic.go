package compile

import (
	"slices"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/wire"
)

// agentLoggerName is the name of the agent's logger, which every connection manager has. Listeners in a relay's cache may have
// another, and addTrafficLoggers must then leave out the responders, or Envoy would drain them.
const agentLoggerName = "agent/responders"

// addTrafficLoggers adds a logger for each side of a rollout. They are always there, and off: adding them
// at the start of a rollout would drain the listener.
func addTrafficLoggers(m *hcmv3.HttpConnectionManager) {
	responders := slices.ContainsFunc(m.GetAccessLog(), func(log *accesslogv3.AccessLog) bool { return log.GetName() == agentLoggerName })
	for _, side := range []string{wire.TrafficCohort, wire.TrafficRest} {
		config := &statsv3.Config{Histograms: []*statsv3.Config_Histogram{{
			Unit: statsv3.Config_Histogram_Milliseconds, ValueFormat: "%DURATION%",
			Stat: &statsv3.Config_Stat{Name: side, Tags: []*statsv3.Config_Tag{
				{Name: wire.TrafficService, ValueFormat: "%METADATA(ROUTE:" + wire.AboutRoute + ":service)%"},
				{Name: wire.TrafficRouteName, ValueFormat: "%ROUTE_NAME%"},
				{Name: wire.TrafficStatus, ValueFormat: "%RESPONSE_CODE%"},
				// %GRPC_STATUS% would be UNKNOWN for each stream that its client ends. The lengths bound the series.
				{Name: wire.TrafficGRPCStatus, ValueFormat: "%RESP(grpc-status):2%%TRAILER(grpc-status):2%"},
				{Name: wire.TrafficFlags, ValueFormat: "%RESPONSE_FLAGS%"},
			}},
		}}}
		if stat := config.GetHistograms()[0].GetStat(); responders { // the details themselves would not bound the series, and take no length
			stat.Tags = append(stat.Tags, &statsv3.Config_Tag{Name: wire.TrafficViaUpstream, ValueFormat: "%CEL(" + wire.AnsweredExpression + ")%"})
		}
		//lint:ignore SA1019 older Envoys know nothing else
		config.StatPrefix = wire.TrafficPrefix
		on := &accesslogv3.RuntimeFilter{RuntimeKey: wire.TrafficPrefix + "." + side, UseIndependentRandomness: true}
		m.AccessLog = append(m.AccessLog, &accesslogv3.AccessLog{
			Name:       "rollout",
			Filter:     &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_RuntimeFilter{RuntimeFilter: on}},
			ConfigType: &accesslogv3.AccessLog_TypedConfig{TypedConfig: packed(config)},
		})
	}
}

// TrafficLayer returns the runtime layer that switches on the logger of wire.TrafficCohort or wire.TrafficRest,
// or none for an empty side.
func TrafficLayer(side string) []byte { return RenewedTrafficLayer(side, 0) }

// RenewedTrafficLayer is TrafficLayer with other bytes for each renewal, so that it is sent again.
func RenewedTrafficLayer(side string, renewal uint8) []byte {
	layer := &structpb.Struct{Fields: map[string]*structpb.Value{}}
	if side != "" {
		layer.Fields[wire.TrafficPrefix+"."+side] = structpb.NewNumberValue(100)
	}
	if renewal != 0 {
		layer.Fields[wire.TrafficPrefix+".renewal"] = structpb.NewNumberValue(float64(renewal))
	}
	return marshal(&runtimev3.Runtime{Name: wire.TrafficLayer, Layer: layer})
}
