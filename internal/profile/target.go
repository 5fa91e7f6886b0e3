package profile

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/failover"
)

// DefaultAddr is where `muster dev` and a server on this machine listen.
const DefaultAddr = "127.0.0.1:7443"

// Env is the environment of a command.
type Env struct {
	Getenv func(key string) string
	Stdin  io.Reader
	// Path resolves a file name given by the user.
	Path func(name string) string
}

// Error is a mistake in a command line, with a suggestion.
type Error struct {
	Message, Try string
	// NotFound is set if the command line names something that does not exist.
	NotFound bool
}

func (e *Error) Error() string { return e.Message }

// Flags select the servers and the credentials.
type Flags struct {
	Addr, APIKeyFile, CAFile, CertFile, KeyFile, ContextName string
}

// AddFlags defines the flags.
func (f *Flags) AddFlags(fl *pflag.FlagSet) {
	fl.StringVar(&f.Addr, "addr", "", "admin address: URL or host:port, several separated by commas (env MUSTER_ADDR)")
	fl.StringVar(&f.APIKeyFile, "api-key-file", "", "file that contains the API key, - for stdin (env MUSTER_API_KEY holds the key itself)")
	fl.StringVar(&f.CAFile, "ca-file", "", "PEM certificates to trust for https addresses (default: the system's; env MUSTER_CA_FILE)")
	fl.StringVar(&f.CertFile, "cert-file", "", "PEM client certificate for servers that require one (env MUSTER_CERT_FILE)")
	fl.StringVar(&f.KeyFile, "key-file", "", "PEM key of --cert-file (env MUSTER_KEY_FILE)")
	fl.StringVar(&f.ContextName, "context", "", "context to use instead of the current one")
}

// Target is the servers and the credentials of a command.
type Target struct {
	Addresses failover.Addresses
	APIKey    string
	// DefaultGroup is the group of a command without --group.
	DefaultGroup string

	caFile, certFile, keyFile string
	defaultAddr               bool
}

// IsDefault reports whether neither a server nor a key is chosen.
func (t Target) IsDefault() bool { return t.APIKey == "" && t.defaultAddr }

// Target resolves flag > environment > context > default. A context's credentials go only to that
// context's addresses, or to some of them. insecure allows plaintext to other machines.
func (e Env) Target(f Flags, insecure bool) (Target, error) {
	saved, err := e.Selected(f.ContextName)
	if err != nil {
		return Target{}, err
	}
	t := Target{DefaultGroup: cmp.Or(saved.Group, "default")}
	addr := cmp.Or(f.Addr, e.Getenv("MUSTER_ADDR"))
	t.defaultAddr = cmp.Or(addr, saved.Addr) == ""
	if t.Addresses, err = failover.ParseAddresses(cmp.Or(addr, saved.Addr, DefaultAddr)); err != nil {
		return Target{}, err
	}
	if !saved.hasAddresses(t.Addresses) {
		saved = Context{}
	}
	if exposed := t.Addresses.Exposed(); exposed != "" && !insecure {
		return Target{}, &Error{
			Message: fmt.Sprintf("the API key would be sent to %s in plaintext", exposed),
			Try:     "https://" + exposed + ", or --insecure if you mean it",
		}
	}
	switch {
	case f.APIKeyFile != "":
		t.APIKey, err = e.ReadKey(f.APIKeyFile)
	case e.Getenv("MUSTER_API_KEY") != "":
		t.APIKey = strings.TrimSpace(e.Getenv("MUSTER_API_KEY"))
	case saved.APIKey != "":
		t.APIKey = saved.APIKey
	case saved.APIKeyFile != "":
		t.APIKey, err = e.ReadKey(saved.APIKeyFile)
	}
	if err != nil {
		return Target{}, err
	}
	t.caFile = cmp.Or(f.CAFile, e.Getenv("MUSTER_CA_FILE"), saved.CAFile)
	t.certFile, t.keyFile = cmp.Or(f.CertFile, e.Getenv("MUSTER_CERT_FILE")), cmp.Or(f.KeyFile, e.Getenv("MUSTER_KEY_FILE"))
	if t.certFile == "" && t.keyFile == "" {
		t.certFile, t.keyFile = saved.CertFile, saved.KeyFile
	}
	if (t.certFile == "") != (t.keyFile == "") {
		return Target{}, errors.New("--cert-file and --key-file must be set together")
	}
	return t, nil
}

// hasAddresses reports whether all of some addresses are the context's, with the same use of TLS.
func (c Context) hasAddresses(some failover.Addresses) bool {
	own, err := failover.ParseAddresses(c.Addr)
	return err == nil && !slices.ContainsFunc(some, func(a failover.Address) bool { return !slices.Contains(own, a) })
}

// ReadKey reads an API key from a file, or from stdin when path is "-".
func (e Env) ReadKey(path string) (string, error) {
	var data []byte
	var err error
	if path == "-" {
		data, err = io.ReadAll(io.LimitReader(e.Stdin, 64<<10))
	} else {
		data, err = os.ReadFile(e.Path(path))
	}
	if err != nil {
		return "", fmt.Errorf("read the API key: %w", err)
	}
	key := strings.TrimSpace(string(data))
	if key == "" {
		return "", fmt.Errorf("the API key in %s is empty", path)
	}
	return key, nil
}

// TLS reads the target's certificates. It returns nil if the addresses are plaintext.
func (e Env) TLS(t Target) (*tls.Config, error) {
	if !t.Addresses[0].TLS {
		return nil, nil
	}
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if t.caFile != "" {
		pem, err := os.ReadFile(e.Path(t.caFile))
		if err != nil {
			return nil, fmt.Errorf("read --ca-file: %w", err)
		}
		conf.RootCAs = x509.NewCertPool()
		if !conf.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("%s contains no PEM certificate", t.caFile)
		}
	}
	if t.certFile != "" {
		pair, err := tls.LoadX509KeyPair(e.Path(t.certFile), e.Path(t.keyFile))
		if err != nil {
			return nil, fmt.Errorf("read --cert-file: %w", err)
		}
		// Servers close a connection when its certificate expires, and the controller must come back with a renewed one.
		conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if time.Now().Before(pair.Leaf.NotAfter) {
				return &pair, nil
			}
			renewed, err := tls.LoadX509KeyPair(e.Path(t.certFile), e.Path(t.keyFile))
			return &renewed, err
		}
	}
	return conf, nil
}

func (t Target) String() string { return t.Addresses.String() }
