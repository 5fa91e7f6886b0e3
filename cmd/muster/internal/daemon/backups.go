package daemon

import (
	"errors"
	"strings"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/dataplane/bucket"
	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/raftstore/atrest"
	"github.com/musterhq/muster/server"
)

// backupSettings lists a server's settings for scheduled backups.
func backupSettings() []Setting {
	return []Setting{
		{Section: "Backups", Key: "backup_store", Help: "directory or s3://BUCKET/PREFIX for scheduled backups; empty disables them"},
		{Key: "backup_recipient", Help: "age public key to which backups are encrypted, age1... (required with backup_store)"},
		{Key: "backup_interval", Help: "time between backups, at least 10s", Fallback: "1h", kind: durationSetting},
		{Key: "backup_keep", Help: "number of backups to keep", Fallback: "168", kind: numberSetting},
		{Key: "backup_store_endpoint", Help: storeEndpointHelp, Fallback: bucket.DefaultEndpoint},
		{Key: "backup_store_region", Help: storeRegionHelp},
		{Key: "backup_store_ca_file", Help: storeCAHelp},
		{Key: "backup_store_credentials_file", Help: storeCredentialsHelp},
	}
}

// backupValues validates the settings of backups, and returns them without a bucket.
func backupValues(a *cmdline.App, v settingValues) (server.Backups, error) {
	b := server.Backups{Interval: v.duration("backup_interval"), Keep: int(v.number("backup_keep"))}
	where, recipient := v["backup_store"], v["backup_recipient"]
	switch {
	case where == "" && recipient == "":
		return server.Backups{}, nil
	case where == "" || recipient == "":
		return b, &cmdline.UsageError{Err: errors.New("backup_store and backup_recipient must be set together"), Try: "age-keygen -o backup.key, which prints the public key; see " + manual.URL("docs/operate/backup.md")}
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
	return b, backupStore(v).check(a, "backup store", v.bool("insecure"))
}

func backupConfig(a *cmdline.App, v settingValues) (server.Backups, error) {
	b, err := backupValues(a, v)
	if err == nil && b.Keys != nil && b.Dir == "" {
		b.Bucket, err = backupStore(v).bucket(a, "backup store", v.bool("insecure"))
	}
	return b, err
}

func backupStore(v settingValues) *StoreFlags {
	return &StoreFlags{
		where: v["backup_store"], endpoint: v["backup_store_endpoint"], region: v["backup_store_region"],
		caFile: v["backup_store_ca_file"], credentialsFile: v["backup_store_credentials_file"],
	}
}
