// Package secrets looks up the secrets to which groups refer, in the managers that a file
// names:
//
//	managers:
//	  - name: vault/1               # $secret://vault/1/PATH/KEY
//	    groups: [shop, "team-a-*"]
//	    vault: {url: "https://vault:8200", mount: kv, token_file: /run/vault/token}
//	  - name: files/tls             # $secret://files/tls/FILE
//	    groups: [shop]
//	    directory: /run/secrets/shop
//	  - name: env                   # $env://NAME
//	    groups: [shop]
//	    variables: ["SHOP_*"]
//	  - name: acme/le               # an ssl with `acme: le`
//	    groups: [shop]
//	    acme: {url: "https://ca.example/directory", accept_terms: true, names: ["*.example.com"]}
package secrets
