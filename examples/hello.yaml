services:
  - name: hello
    upstream:
      nodes:
        - {host: 127.0.0.1, port: 7180}
    routes:
      - name: hello
        uris: [/hello]
        plugins:
          limit-count: {count: 2, time_window: 60, rejected_code: 429}
