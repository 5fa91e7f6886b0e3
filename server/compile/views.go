package compile

import (
	"fmt"
	"iter"
	"path"
	"strings"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	filev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/file/v3"
	streamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stream/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// Field numbers of envoy.config.route.v3.RouteConfiguration.
const (
	routeConfigVirtualHosts protowire.Number = 2
	routeConfigVhds         protowire.Number = 9
)

// SotWRouteConfiguration returns the route configuration with the virtual hosts
// inline instead of delivered by VHDS, for clients of the state-of-the-world
// protocol. vhosts yields encoded VirtualHosts in the order wanted.
func SotWRouteConfiguration(rds []byte, vhosts iter.Seq[[]byte]) ([]byte, error) {
	out := make([]byte, 0, 2*len(rds))
	for rest := rds; len(rest) > 0; {
		num, _, n := protowire.ConsumeField(rest)
		if n < 0 {
			return nil, fmt.Errorf("compile: route configuration: %w", protowire.ParseError(n))
		}
		if num != routeConfigVhds {
			out = append(out, rest[:n]...)
		}
		rest = rest[n:]
	}
	for vhost := range vhosts {
		out = protowire.AppendTag(out, routeConfigVirtualHosts, protowire.BytesType)
		out = protowire.AppendBytes(out, vhost)
	}
	return out, nil
}

// WithEnvoysScripts returns a route configuration with the scripts that only Envoys get, and whether it differs from body.
func WithEnvoysScripts(body []byte) ([]byte, bool) {
	config := &routev3.RouteConfiguration{}
	if proto.Unmarshal(body, config) != nil || !plugin.UseEnvoysScripts(config.GetTypedPerFilterConfig()) {
		return body, false
	}
	return marshal(config), true
}

// CallingAgent returns the form of an extension config for which [plugin.IsWindowsFilter] holds that the Envoy of an agent gets.
func CallingAgent(name string) []byte { return extension(name, plugin.WindowsCall(), nil).Body }

// ListenOptions says where one data plane listens. Zero fields change nothing.
type ListenOptions struct {
	// Address is an IP address, for listeners that have none.
	Address string
	// HTTPPort and HTTPSPort replace the ports of the listeners `http` and `https`.
	HTTPPort, HTTPSPort uint32
	// LogDir is the directory for the files of the plugin file-logger, as an absolute path.
	// Without one they go to stdout.
	LogDir string
	// LogsThroughAgent leaves the lines for LogDir on stdout, with their file in wire.LogFileField.
	LogsThroughAgent bool
	// Traffic adds the loggers that count requests during rollouts.
	Traffic bool
	// MaxSeries bounds the counters and the histograms of request metrics, and lets the Envoy evict those that are
	// idle. It needs Envoy 1.39.
	MaxSeries uint32
}

// NoIPv6 is the refusal of an Envoy that shall listen on all addresses of a machine without
// IPv6.
const NoIPv6 = "malformed IP address: " + anyAddress

// IPv4 returns the options for a machine that has no IPv6.
func (o ListenOptions) IPv4() ListenOptions {
	if o.Address == "" || o.Address == anyAddress {
		o.Address = "0.0.0.0"
	}
	return o
}

// ListenerFor returns the listener for one data plane.
func ListenerFor(base []byte, opts ListenOptions) ([]byte, error) {
	if opts == (ListenOptions{}) {
		return base, nil
	}
	l := &listenerv3.Listener{}
	if err := proto.Unmarshal(base, l); err != nil {
		return nil, fmt.Errorf("compile: listener: %w", err)
	}
	socket := l.GetAddress().GetSocketAddress()
	if socket == nil {
		return base, nil
	}
	if opts.Address != "" && socket.GetAddress() == anyAddress {
		socket.Address, socket.Ipv4Compat = opts.Address, opts.Address == anyAddress
	}
	port := map[string]uint32{ListenerHTTP: opts.HTTPPort, ListenerHTTPS: opts.HTTPSPort}[l.GetName()]
	if port != 0 {
		socket.PortSpecifier = &corev3.SocketAddress_PortValue{PortValue: port}
	}
	if opts.LogDir != "" || opts.Traffic || opts.MaxSeries > 0 {
		changeLoggers(l, opts)
	}
	return marshal(l), nil
}

// changeLoggers gives the loggers that are named after files these files, adds those for rollouts, and
// bounds the series of metrics.
func changeLoggers(l *listenerv3.Listener, opts ListenOptions) {
	done := map[string]*anypb.Any{} // equal connection managers are rewritten once
	for _, chain := range l.GetFilterChains() {
		for _, f := range chain.GetFilters() {
			m := &hcmv3.HttpConnectionManager{}
			config := f.GetTypedConfig()
			if !config.MessageIs(m) {
				continue
			}
			if done[string(config.GetValue())] == nil {
				done[string(config.GetValue())] = config
				if config.UnmarshalTo(m) == nil && (opts.LogDir != "" && opts.directLogs(m) || opts.Traffic || opts.MaxSeries > 0) {
					if opts.Traffic {
						addTrafficLoggers(m)
					}
					if opts.MaxSeries > 0 {
						boundSeries(m, opts.MaxSeries)
					}
					done[string(config.GetValue())] = packed(m)
				}
			}
			f.ConfigType = &listenerv3.Filter_TypedConfig{TypedConfig: done[string(config.GetValue())]}
		}
	}
}

// directLogs sends the lines of file-logger to their files, and reports whether that has changed a logger.
func (o ListenOptions) directLogs(m *hcmv3.HttpConnectionManager) bool {
	if o.LogsThroughAgent {
		return nameLogFiles(m)
	}
	return logsToFiles(m, o.LogDir)
}

// nameLogFiles adds its file to the format of each logger that has one. The other loggers lose such a field, by
// which a request could choose a file.
func nameLogFiles(m *hcmv3.HttpConnectionManager) (changed bool) {
	for _, log := range m.GetAccessLog() {
		stdout := &streamv3.StdoutAccessLog{}
		if log.GetTypedConfig().UnmarshalTo(stdout) != nil {
			continue
		}
		fields := stdout.GetLogFormat().GetJsonFormat().GetFields()
		switch name, hasFile := strings.CutPrefix(log.GetName(), wire.FileLogPrefix); {
		case hasFile && fields != nil:
			fields[wire.LogFileField] = structpb.NewStringValue(name)
		case fields[wire.LogFileField] != nil:
			delete(fields, wire.LogFileField)
		default:
			continue
		}
		log.ConfigType = &accesslogv3.AccessLog_TypedConfig{TypedConfig: packed(stdout)}
		changed = true
	}
	return changed
}

// logsToFiles reports whether any logger has a file.
func logsToFiles(m *hcmv3.HttpConnectionManager, dir string) bool {
	found := false
	for _, log := range m.GetAccessLog() {
		name, is := strings.CutPrefix(log.GetName(), wire.FileLogPrefix)
		stdout := &streamv3.StdoutAccessLog{}
		if !is || log.GetTypedConfig().UnmarshalTo(stdout) != nil {
			continue
		}
		log.ConfigType = &accesslogv3.AccessLog_TypedConfig{TypedConfig: packed(&filev3.FileAccessLog{
			Path: path.Join(dir, name), AccessLogFormat: &filev3.FileAccessLog_LogFormat{LogFormat: stdout.GetLogFormat()},
		})}
		found = true
	}
	return found
}
