# The gateway of a self-hosted Supabase, for a data plane in its Compose network. Apply it with --env, after
# exporting the variables from Supabase's .env. See docs/moving/from-kong.md.
#
# If that file has no SUPABASE_PUBLISHABLE_KEY and SUPABASE_SECRET_KEY, delete the lines that end in "opaque keys".

consumers:
  - username: anon
    credentials:
      - {name: jwt, type: key-auth, config: {key: "${ANON_KEY}"}}
      - {name: opaque, type: key-auth, config: {key: "${SUPABASE_PUBLISHABLE_KEY}"}} # opaque keys
  - username: service_role
    credentials:
      - {name: jwt, type: key-auth, config: {key: "${SERVICE_ROLE_KEY}"}}
      - {name: opaque, type: key-auth, config: {key: "${SUPABASE_SECRET_KEY}"}} # opaque keys
  - username: dashboard
    credentials:
      - {name: login, type: basic-auth, config: {username: "${DASHBOARD_USERNAME}", password: "${DASHBOARD_PASSWORD}"}}

custom_plugins:
  # Supabase's services understand only JWTs, so an opaque key (sb_...) is exchanged for the JWT of its role.
  - name: supabase-token
    env:
      PUBLISHABLE_KEY: "${SUPABASE_PUBLISHABLE_KEY}" # opaque keys
      PUBLISHABLE_TOKEN: "${ANON_KEY_ASYMMETRIC}" # opaque keys
      SECRET_KEY: "${SUPABASE_SECRET_KEY}" # opaque keys
      SECRET_TOKEN: "${SERVICE_ROLE_KEY_ASYMMETRIC}" # opaque keys
    source: |
      local core = require("apisix.core")

      local schema = {
        type = "object",
        properties = {into = {type = "string", enum = {"authorization", "query", "sb-api-key"}}},
        required = {"into"},
      }
      local _M = {name = "supabase-token", priority = 1500, schema = schema}

      function _M.check_schema(conf)
        return core.schema.check(schema, conf)
      end

      -- token_of returns the JWT for an opaque key, or nil.
      local function token_of(key)
        if key == nil then return nil end
        if key == os.getenv("PUBLISHABLE_KEY") then return os.getenv("PUBLISHABLE_TOKEN") end -- opaque keys
        if key == os.getenv("SECRET_KEY") then return os.getenv("SECRET_TOKEN") end -- opaque keys
      end

      local exchange = {}

      -- A user's token and an S3 signature pass unchanged.
      exchange["authorization"] = function(ctx)
        local sent = core.request.header(ctx, "Authorization")
        if sent == nil or core.string.has_prefix(sent, "Bearer sb_") then
          local key = core.request.header(ctx, "apikey")
          local token = token_of(key)
          core.request.set_header(ctx, "Authorization", token and "Bearer " .. token or key)
        end
      end

      -- A browser cannot give a WebSocket headers.
      exchange["query"] = function(ctx)
        local query = core.request.get_uri_args(ctx)
        local token = token_of(query.apikey)
        if token then
          query.apikey = token
          core.request.set_uri_args(ctx, query)
        end
        if core.request.header(ctx, "x-api-key") == nil then
          core.request.set_header(ctx, "x-api-key", query.apikey)
        end
      end

      -- Edge functions trust this header, so the client's own never passes.
      exchange["sb-api-key"] = function(ctx)
        local bearer = (core.request.header(ctx, "Authorization") or ""):match("^Bearer (.+)")
        core.request.set_header(ctx, "sb-api-key", token_of(core.request.header(ctx, "apikey")) or token_of(bearer))
      end

      function _M.access(conf, ctx)
        exchange[conf.into](ctx)
      end

      return _M

  # Studio has the same origin as uploaded files, so a browser must not run scripts in them.
  - name: supabase-sandbox
    source: |
      local _M = {name = "supabase-sandbox", priority = 1400}

      function _M.header_filter()
        ngx.header["X-Content-Type-Options"] = "nosniff"
        local media_type = (ngx.header["Content-Type"] or ""):lower()
        if media_type:find("html") or media_type:find("xml") or media_type:find("xsl") or media_type:find("multipart") then
          ngx.header["Content-Security-Policy"] = "sandbox"
        end
      end

      return _M

x-plugins:
  public: &public
    cors: {allow_headers: "**"}
  with-key: &with-key
    <<: *public
    key-auth: {hide_credentials: false} # the services read the key too
    consumer-restriction: {whitelist: [anon, service_role]}
    supabase-token: {into: authorization}
  service-role-only: &service-role-only
    consumer-restriction: {whitelist: [service_role]}

upstreams:
  - {id: auth, nodes: {"auth:9999": 1}, pass_host: node}
  - {id: rest, nodes: {"rest:3000": 1}, pass_host: node}
  # Realtime reads its tenant from the Host.
  - {id: realtime, nodes: {"realtime-dev.supabase-realtime:4000": 1}, pass_host: node}
  - {id: storage, nodes: {"storage:5000": 1}, pass_host: node}
  - {id: functions, nodes: {"functions:9000": 1}, pass_host: node, timeout: {connect: 60, send: 60, read: 160}}
  - {id: meta, nodes: {"meta:8080": 1}, pass_host: node}
  - {id: studio, nodes: {"studio:3000": 1}, pass_host: node}

services:
  - name: auth
    upstream_id: auth
    path_prefix: /auth/v1
    routes:
      - name: auth-public # browsers get here by links and redirects, without a key
        uris: [/verify, /callback, /authorize, /.well-known/*, /sso/saml/acs, /sso/saml/metadata]
        plugins: *public
      - {name: auth-api, uris: [/*], plugins: *with-key}

  - name: auth-metadata
    upstream_id: auth
    routes:
      - name: auth-metadata
        uris: [/.well-known/oauth-authorization-server/auth/v1]
        plugins:
          <<: *public
          proxy-rewrite: {uri: /.well-known/oauth-authorization-server}

  - name: rest
    upstream_id: rest
    path_prefix: /rest/v1
    plugins: {<<: *with-key, supabase-sandbox: {}}
    routes:
      - {name: rest-schema, uris: [/], plugins: *service-role-only}
      - {name: rest-api, uris: [/*]}

  - name: graphql
    upstream_id: rest
    plugins: *with-key
    routes:
      - name: graphql
        uris: [/graphql/v1, /graphql/v1/]
        plugins:
          proxy-rewrite: {uri: /rpc/graphql, headers: {set_if_absent: {Content-Profile: graphql_public}}}

  - name: realtime
    upstream_id: realtime
    plugins: *with-key
    routes:
      - name: realtime-socket
        uris: [/realtime/v1/*]
        enable_websocket: true
        plugins:
          supabase-token: {into: query}
          proxy-rewrite: {regex_uri: ["^/realtime/v1/", /socket/]}
      - name: realtime-api
        uris: [/realtime/v1/api/*]
        plugins:
          proxy-rewrite: {regex_uri: ["^/realtime/v1/", /]}

  # Storage and the functions check their callers themselves.
  - name: storage
    upstream_id: storage
    path_prefix: /storage/v1
    plugins:
      <<: *public
      supabase-token: {into: authorization}
      supabase-sandbox: {}
      proxy-rewrite: {headers: {set: {X-Forwarded-Prefix: /storage/v1/}}}
    routes:
      - {name: storage, uris: [/*]}

  - name: functions
    upstream_id: functions
    path_prefix: /functions/v1
    plugins:
      supabase-token: {into: sb-api-key}
      supabase-sandbox: {}
    routes:
      - {name: functions, uris: [/*], enable_websocket: true}

  - name: meta
    upstream_id: meta
    path_prefix: /pg
    plugins: {<<: *service-role-only, key-auth: {}}
    routes:
      - {name: meta, uris: [/*]}

  - name: studio
    upstream_id: studio
    plugins:
      basic-auth: {}
      consumer-restriction: {whitelist: [dashboard]}
    routes:
      - {name: studio, uris: [/*]}

  - name: forbidden
    plugins:
      mocking: {response_status: 403, response_example: '{"message":"forbidden"}', with_mock_header: false}
    routes:
      - {name: realtime-admin, uris: [/realtime/v1/api/tenants*, /realtime/v1/api/openapi*]}
      - {name: studio-mcp, uris: [/mcp*, /api/mcp*]}
