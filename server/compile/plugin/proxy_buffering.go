package plugin

// proxyBuffering and proxyControl change nothing, so that files that have them can be used as
// they are.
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

func proxyControl() Plugin {
	return Plugin{
		Name: "proxy-control",
		Text: `Has no effect: requests are always streamed.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      proxy-control: {request_buffering: false}
    routes:
      - {name: uploads, uris: [/uploads/*]}`,
		Position: accessAt(240),
		Schemas: onRequests(`{"type": "object", "properties": {
			"request_buffering": {"type": "boolean", "default": true, "description": "Whether requests are buffered before they are proxied. They never are."}
		}}`),
		Compile: func(*Output, Config) {},
	}
}
