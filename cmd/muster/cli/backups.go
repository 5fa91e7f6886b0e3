package cli

import (
	"errors"
	"strings"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/dataplane/bucket"
	"github.com/musterhq/muster/raftstore/atrest"
	"github.com/musterhq/muster/server"
)

// backupSettings lists a server's settings for scheduled backups.
func backupSettings() []setting {
	return []setting{
		{section: "Backups", key: "backup_store", help: "directory or s3://BUCKET/PREFIX for scheduled backups; empty disables them"},
		{key: "backup_recipient", help: "age public key to which backups are encrypted, age1... (required with backup_store)"},
		{key: "backup_interval", help: "time between backups, at least 10s", fallback: "1h", kind: durationSetting},
		{key: "backup_keep", help: "number of backups to keep", fallback: "168", kind: numberSetting},
		{key: "backup_store_endpoint", help: storeEndpointHelp, fallback: bucket.DefaultEndpoint},
		{key: "backup_store_region", help: storeRegionHelp},
		{key: "backup_store_ca_file", help: storeCAHelp},
		{key: "backup_store_credentials_file", help: storeCredentialsHelp},
	}
}

func backupConfig(a *cmdline.App, v settingValues) (server.Backups, error) {
	b := server.Backups{Interval: v.duration("backup_interval"), Keep: int(v.number("backup_keep"))}
	where, recipient := v["backup_store"], v["backup_recipient"]
	switch {
	case where == "" && recipient == "":
		return server.Backups{}, nil
	case where == "" || recipient == "":
		return b, &cmdline.UsageError{Err: errors.New("backup_store and backup_recipient must be set together"), Try: "age-keygen -o backup.key, which prints the public key; see docs/backup.md"}
	case b.Keep == 0 || b.Interval == 0:
		return b, cmdline.Usagef("backup_keep and backup_interval must not be 0")
	}
	var err error
	if b.Keys, err = atrest.PublicKey(recipient); err != nil {
		return b, cmdline.Usagef("backup_recipient: %s", err)
	}
	if !strings.Contains(where, "://") {
		b.Dir = a.Env.Path(where)
		return b, nil
	}
	b.Bucket, err = storeFlags{
		where: where, endpoint: v["backup_store_endpoint"], region: v["backup_store_region"],
		caFile: v["backup_store_ca_file"], credentialsFile: v["backup_store_credentials_file"],
	}.bucket(a, "backup store", v.bool("insecure"))
	return b, err
}
