# The secret managers and ACME issuers, for a server whose secrets_file names this file. Keep it identical on all
# servers; a change needs no restart. See docs/operate/secrets.md and docs/traffic/https.md.
managers: []
