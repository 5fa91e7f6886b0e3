package loggers

import (
	"cmp"
	"encoding/base64"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"unicode/utf8"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	alsv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/wire"
)

// accessLogs is Envoy's access log service.
type accessLogs struct {
	host *extension.Host
	set  *set
	// Envoy counts what a broken connection loses as written. The difference to this shows it.
	received prometheus.Counter
}

func newAccessLogs(h *extension.Host, s *set) accessLogs {
	received := prometheus.NewCounter(prometheus.CounterOpts{Name: "muster_logger_received_total", Help: "Requests that Envoy reported for loggers."})
	h.Metrics.MustRegister(received)
	return accessLogs{h, s, received}
}

// StreamAccessLogs takes the entries of one of Envoy's workers.
func (a accessLogs) StreamAccessLogs(stream alsv3.AccessLogService_StreamAccessLogsServer) error {
	for {
		m, err := receive(stream)
		if errors.Is(err, io.EOF) {
			return stream.SendAndClose(&alsv3.StreamAccessLogsResponse{})
		}
		if err != nil {
			return err
		}
		for _, e := range m.GetHttpLogs().GetLogEntry() {
			a.received.Inc()
			noted := notes(e.GetCommonProperties().GetMetadata().GetFilterMetadata()[wire.LogMetadata].GetFields())
			r := recordOf(e, noted)
			for name := range strings.SplitSeq(noted[wire.NotedLoggers].GetStringValue(), "\n") {
				instance, id, named := strings.Cut(name, "/")
				if plugin, _ := wire.CutInstance(instance); named && !Log(a.host, plugin, id, r) {
					a.set.dropped.WithLabelValues(plugin, "", notConfigured).Inc()
				}
			}
		}
	}
}

// receive reads a message even if a text in it is not UTF-8. Envoy copies some of a client's headers as they
// are, and protobuf would refuse the message, with the entries of other clients.
func receive(stream alsv3.AccessLogService_StreamAccessLogsServer) (*alsv3.StreamAccessLogsMessage, error) {
	var raw emptypb.Empty
	if err := stream.RecvMsg(&raw); err != nil {
		return nil, err
	}
	m, b := &alsv3.StreamAccessLogsMessage{}, raw.ProtoReflect().GetUnknown()
	if proto.Unmarshal(b, m) == nil {
		return m, nil
	}
	repairTexts(b, m.ProtoReflect().Descriptor())
	return m, proto.Unmarshal(b, m)
}

// repairTexts makes ASCII of the texts in an encoded message that are not UTF-8. Their lengths stay.
func repairTexts(b []byte, message protoreflect.MessageDescriptor) {
	for len(b) > 0 {
		number, kind, n := protowire.ConsumeField(b)
		if n < 0 {
			return
		}
		if field := message.Fields().ByNumber(number); field != nil && kind == protowire.BytesType {
			value, _ := protowire.ConsumeBytes(b[protowire.SizeTag(number):])
			if field.Message() != nil {
				repairTexts(value, field.Message())
			} else if field.Kind() == protoreflect.StringKind && !utf8.Valid(value) {
				for i, c := range value {
					if c >= utf8.RuneSelf {
						value[i] = '?'
					}
				}
			}
		}
		b = b[n:]
	}
}

// notes are what the compiler's script loggers.lua wrote.
type notes map[string]*structpb.Value

func (n notes) bytes(key string) []byte {
	b, _ := base64.StdEncoding.DecodeString(n[key].GetStringValue()) // the script encoded it
	return b
}

// headers reads names and values, which stand on lines in turn.
func (n notes) headers(key string) (header http.Header, pseudo map[string]string) {
	lines := strings.Split(string(n.bytes(key)), "\n")
	header, pseudo = make(http.Header, len(lines)/2), map[string]string{}
	for ; len(lines) >= 2; lines = lines[2:] {
		if strings.HasPrefix(lines[0], ":") {
			pseudo[lines[0]] = lines[1]
		} else {
			header.Add(lines[0], lines[1])
		}
	}
	return header, pseudo
}

var protocols = map[datav3.HTTPAccessLogEntry_HTTPVersion]string{
	datav3.HTTPAccessLogEntry_HTTP10: "HTTP/1.0", datav3.HTTPAccessLogEntry_HTTP11: "HTTP/1.1", datav3.HTTPAccessLogEntry_HTTP2: "HTTP/2",
}

func recordOf(e *datav3.HTTPAccessLogEntry, noted notes) *Record {
	common, request, response := e.GetCommonProperties(), e.GetRequest(), e.GetResponse()
	requestHeader, pseudo := noted.headers("request")
	responseHeader, _ := noted.headers("response")
	var realClient wrapperspb.StringValue
	if state := common.GetFilterStateObjects()[wire.RealClientText]; state != nil {
		_ = state.UnmarshalTo(&realClient) // else the connection's address counts
	}
	r := &Record{
		Start: common.GetStartTime().AsTime(), Duration: common.GetDuration().AsDuration(),
		Method: pseudo[":method"], Scheme: pseudo[":scheme"], Host: pseudo[":authority"], URI: pseudo[":path"],
		Protocol: protocols[e.GetProtocolVersion()],
		Client:   cmp.Or(realClient.Value, addrOf(common.GetDownstreamRemoteAddress()).Addr().String()),
		Server:   addrOf(common.GetDownstreamLocalAddress()),
		Request:  Message{requestHeader, noted.bytes(wire.LoggerRequestBody), int64(request.GetRequestBodyBytes())},
		Response: Message{responseHeader, noted.bytes(wire.LoggerResponseBody), int64(response.GetResponseBodyBytes())},
		Status:   int(response.GetResponseCode().GetValue()),

		RouteName: common.GetRouteName(), ServiceName: common.GetCustomTags()[wire.ServiceTag],
		Consumer: request.GetRequestHeaders()["x-consumer-username"], RequestID: request.GetRequestId(),
		Answered: response.GetResponseCodeDetails() == "via_upstream",
	}
	r.RouteID = cmp.Or(noted["route_id"].GetStringValue(), r.RouteName)
	r.ServiceID = cmp.Or(noted["service_id"].GetStringValue(), r.ServiceName)
	r.NodeDuration = r.Duration - common.GetTimeToFirstUpstreamTxByte().AsDuration()
	if node := addrOf(common.GetUpstreamRemoteAddress()); node.IsValid() {
		r.Node = node.String()
	}
	return r
}

func addrOf(a *corev3.Address) netip.AddrPort {
	ip, _ := netip.ParseAddr(a.GetSocketAddress().GetAddress()) // invalid where there is none
	return netip.AddrPortFrom(ip.Unmap(), uint16(a.GetSocketAddress().GetPortValue()))
}
