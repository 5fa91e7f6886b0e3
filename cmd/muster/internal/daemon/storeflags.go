package daemon

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/pflag"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/dataplane/bucket"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// StoreFlags are the flags of the fallback store. None is a secret.
type StoreFlags struct {
	where, endpoint, region, caFile, credentialsFile, keyFile string
	// plaintext lets a writer without a key write.
	plaintext bool
	// failing is set by open for a writer that must not write.
	failing []*musterv1.FailingDependency
}

const (
	storeHelp            = "s3://BUCKET/PREFIX of the fallback store, which holds the last good configurations; empty disables it"
	storeEndpointHelp    = "URL of the S3 endpoint"
	storeRegionHelp      = "region of the bucket (default: ask the endpoint)"
	storeCAHelp          = "PEM CAs to trust for the endpoint (default: the system's)"
	storeCredentialsHelp = "AWS shared credentials file, profile default (or AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN)"
	storeKeyHelp         = "file with a key of 16 bytes or more that encrypts the fallback store (or the key itself in MUSTER_FALLBACK_STORE_KEY)"
	storePlaintextHelp   = "write the fallback store without a key; it then has every private key and credential in plaintext"
)

// Register adds the flags.
func (h *StoreFlags) Register(fl *pflag.FlagSet) {
	fl.StringVar(&h.where, "fallback-store", "", storeHelp)
	fl.StringVar(&h.endpoint, "fallback-store-endpoint", bucket.DefaultEndpoint, storeEndpointHelp)
	fl.StringVar(&h.region, "fallback-store-region", "", storeRegionHelp)
	fl.StringVar(&h.caFile, "fallback-store-ca-file", "", storeCAHelp)
	fl.StringVar(&h.credentialsFile, "fallback-store-credentials-file", "", storeCredentialsHelp)
	fl.StringVar(&h.keyFile, "fallback-store-key-file", "", storeKeyHelp)
}

// storeSettings are StoreFlags as settings of a relay.
func storeSettings() []Setting {
	return []Setting{
		{Section: "Fallback store", Key: "fallback_store", Help: storeHelp + ". The relay writes what it serves, and reads the store when no upstream is reachable"},
		{Key: "fallback_store_endpoint", Help: storeEndpointHelp, Fallback: bucket.DefaultEndpoint},
		{Key: "fallback_store_region", Help: storeRegionHelp},
		{Key: "fallback_store_ca_file", Help: storeCAHelp},
		{Key: "fallback_store_credentials_file", Help: storeCredentialsHelp},
		{Key: "fallback_store_key_file", Help: storeKeyHelp},
		{Key: "fallback_store_plaintext", Help: storePlaintextHelp, Fallback: "false", kind: boolSetting},
	}
}

func storeFlagsOf(v settingValues) *StoreFlags {
	return &StoreFlags{
		where: v["fallback_store"], endpoint: v["fallback_store_endpoint"], region: v["fallback_store_region"], caFile: v["fallback_store_ca_file"],
		credentialsFile: v["fallback_store_credentials_file"], keyFile: v["fallback_store_key_file"], plaintext: v.bool("fallback_store_plaintext"),
	}
}

// storeKeyEnv holds the key of the fallback store if no file does.
const storeKeyEnv = "MUSTER_FALLBACK_STORE_KEY"

// open returns the fallback store of the flags; nil if they name none.
func (h *StoreFlags) open(a *cmdline.App, keys []ed25519.PublicKey, writes, insecure bool) (*dataplane.FallbackStore, error) {
	if h.where == "" {
		return nil, nil
	}
	at, err := h.bucket(a, "fallback store", insecure)
	if err != nil {
		return nil, err
	}
	if err := refuseRemovedVariable(a.Env, storeKeyEnv); err != nil {
		return nil, err
	}
	key, err := readKey(a.Env, h.keyFile, storeKeyEnv, "the fallback store")
	if err != nil {
		return nil, err
	}
	cfg := dataplane.FallbackStoreConfig{Store: at, Key: key, ManifestKeys: keys}
	switch {
	case h.plaintext && len(key) > 0:
		return nil, cmdline.Usagef("fallback_store_plaintext cannot be combined with a key in a file or in %s", storeKeyEnv)
	case writes && len(key) == 0 && !h.plaintext:
		// The process starts anyway: it serves traffic, and may need the store's content to do so.
		a.Say("Warning: %s.", errStoreKey)
		cfg.Store = unwritable{at}
		h.failing = []*musterv1.FailingDependency{{Kind: "fallback-store", Address: h.where, Cause: errStoreKey.Error(), Since: timestamppb.New(a.Env.Now())}}
	}
	return dataplane.NewFallbackStore(cfg)
}

var errStoreKey = errors.New("the fallback store is not written without a key: set fallback_store_key_file, or fallback_store_plaintext")

// unwritable is the store of a writer without a key. Each write fails, so that the log, the metrics and their alert show it.
type unwritable struct{ dataplane.ObjectStore }

// Put implements [dataplane.ObjectStore].
func (unwritable) Put(context.Context, string, []byte) error { return errStoreKey }

// bucket returns the bucket of a store; what names the store in errors.
func (h *StoreFlags) bucket(a *cmdline.App, what string, insecure bool) (*bucket.Bucket, error) {
	name, prefix, err := bucket.Parse(h.where)
	if err != nil {
		return nil, cmdline.Usagef("%s: %s", what, err)
	}
	cfg := bucket.Config{
		Name: name, Prefix: prefix, Endpoint: h.endpoint, Region: h.region, Insecure: insecure,
		AccessKeyID: a.Env.Getenv("AWS_ACCESS_KEY_ID"), SecretAccessKey: a.Env.Getenv("AWS_SECRET_ACCESS_KEY"), SessionToken: a.Env.Getenv("AWS_SESSION_TOKEN"),
	}
	if h.credentialsFile != "" {
		cfg.CredentialsFile = a.Env.Path(h.credentialsFile)
	}
	if h.caFile != "" {
		pem, err := os.ReadFile(a.Env.Path(h.caFile))
		if err != nil {
			return nil, fmt.Errorf("read --%s-ca-file: %w", strings.ReplaceAll(what, " ", "-"), err)
		}
		if cfg.RootCAs = x509.NewCertPool(); !cfg.RootCAs.AppendCertsFromPEM(pem) {
			return nil, cmdline.Usagef("%s contains no PEM certificate", h.caFile)
		}
	}
	at, err := bucket.New(cfg)
	if err != nil {
		return nil, h.usageError(a, what, insecure, err)
	}
	return at, nil
}

// check returns an error for the values that bucket would refuse, apart from files and credentials.
func (h *StoreFlags) check(a *cmdline.App, what string, insecure bool) error {
	if h.where == "" {
		return nil
	}
	if _, _, err := bucket.Parse(h.where); err != nil {
		return cmdline.Usagef("%s: %s", what, err)
	}
	if err := (bucket.Config{Endpoint: h.endpoint, Insecure: insecure}).CheckValues(); err != nil {
		return h.usageError(a, what, insecure, err)
	}
	return nil
}

func (h *StoreFlags) usageError(a *cmdline.App, what string, insecure bool, err error) error {
	try := a.Command + " --help"
	if strings.HasPrefix(h.endpoint, "http:") && !insecure {
		try = "an https endpoint; or --insecure, for one on this machine"
	}
	return &cmdline.UsageError{Err: fmt.Errorf("%s: %w", what, err), Try: try}
}

// OpenRequired returns the fallback store for reading, or an error if the flags name none. manifestFile has
// the keys that verify its content, and may be empty.
func (h *StoreFlags) OpenRequired(a *cmdline.App, manifestFile string) (*dataplane.FallbackStore, error) {
	if h.where == "" {
		return nil, cmdline.Usagef("--fallback-store s3://BUCKET/PREFIX is required")
	}
	keys, err := readManifestKeys(a.Env, manifestFile)
	if err != nil {
		return nil, err
	}
	return h.open(a, keys, false, a.Insecure)
}
