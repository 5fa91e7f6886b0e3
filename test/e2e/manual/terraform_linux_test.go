package manual

// applyMainTF sends what the provider sends for the page's main.tf, with that file's endpoint and the page's key.
const applyMainTF = `post() { curl -fsS "$(sed -n 's/^ *endpoint = "\(.*\)"/\1/p' main.tf)/apisix/admin/$1/" -H "X-API-KEY: $APISIX_APIKEY" -d "$2"; }
id=$(post upstreams '{"type": "roundrobin", "nodes": [{"host": "127.0.0.1", "port": 7180, "weight": 1}]}' | sed 's/.*"id": *"\([^"]*\)".*/\1/') &&
post routes '{"name": "orders", "uri": "/orders/*", "upstream_id": "'"$id"'"}' | grep '"uri": *"/orders/\*"'`

func terraformPage() page {
	return page{"docs/change/terraform.md", withDev, []rule{
		{match: "cat > main.tf", until: applyMainTF},
		{match: "tofu", skip: "needs OpenTofu and its registry; see the conversations in server/internal/apisixapi"},
	}}
}
