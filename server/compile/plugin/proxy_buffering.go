package plugin

// proxyBuffering changes nothing, so that files that have it can be used as they are.
func proxyBuffering() Plugin {
	return Plugin{
		Name: "proxy-buffering",
		Text: `Has no effect: responses are always streamed.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      proxy-buffering: {disable_proxy_buffering: true}
    routes:
      - {name: events, uris: [/events]}`,
		Position: accessAt(230),
		Schemas: onRequests(`{"type": "object", "properties": {
			"disable_proxy_buffering": {"type": "boolean", "default": false, "description": "Whether responses are streamed without buffering. They always are."}
		}}`),
		Compile: func(*Output, Config) {},
	}
}
