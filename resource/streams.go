package resource

import musterv1 "github.com/musterhq/muster/proto/muster/v1"

// httpField returns the path of a field of a service, which may be nil, that its stream routes could not follow, or "".
// The compiler checks the service's plugins, and the scheme of an upstream that it shares.
func httpField(s *musterv1.Service) string {
	switch scheme := s.GetUpstream().GetScheme(); {
	case s.GetType() == "stream": // its own validation refuses these fields
		return ""
	case len(s.GetHosts()) > 0:
		return "hosts"
	case s.GetPathPrefix() != "":
		return "path_prefix"
	case len(s.GetListenerIds()) > 0:
		return "listener_ids"
	case scheme != "" && scheme != "http" && !isStreamScheme(scheme): // APISIX's default is http, also for streams
		return "upstream.scheme"
	}
	return ""
}
