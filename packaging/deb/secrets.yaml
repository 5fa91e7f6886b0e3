# The secret managers and ACME issuers, for a server whose secrets_file names this file. Keep it identical on all
# servers; a change needs no restart. See
# https://github.com/musterhq/muster/blob/main/docs/operate/secrets.md and
# https://github.com/musterhq/muster/blob/main/docs/traffic/https.md
managers: []
