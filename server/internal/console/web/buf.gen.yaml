# Only the JSON types are used, so none of the generated code is in the bundle.
version: v2
clean: true
plugins:
  - local: server/internal/console/web/node_modules/.bin/protoc-gen-es
    out: server/internal/console/web/src/gen
    opt: [target=dts, json_types=true]
inputs:
  - directory: proto
