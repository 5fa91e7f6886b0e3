package secrets

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"
)

// vault is a HashiCorp Vault or OpenBao with a key-value engine, version 1 or 2.
type vault struct {
	URL       string `yaml:"url"`
	Mount     string `yaml:"mount"` // of the engine; a path below it may follow
	TokenFile string `yaml:"token_file"`
	Namespace string `yaml:"namespace"`
	CAFile    string `yaml:"ca_file"`
}

const (
	vaultTimeout  = 3 * time.Second
	maxVaultReply = 4 << 20
)

func (v *vault) check() error {
	u, err := url.Parse(v.URL)
	switch {
	case err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http":
		return errors.New("vault.url must be an https URL")
	case u.Scheme == "http" && !net.ParseIP(u.Hostname()).IsLoopback():
		return errors.New("vault.url must be https: http would expose the token, and is allowed only on loopback addresses")
	case strings.Trim(v.Mount, "/") == "":
		return errors.New("vault.mount is missing: the path of the key-value engine, such as kv")
	case v.TokenFile == "":
		return errors.New("vault.token_file is missing")
	}
	return nil
}

// reader reads each path once. Names are PATH/KEY.
func (v *vault) reader(ctx context.Context) (read func(name string) (string, error), done func()) {
	client, err := v.connect()
	if err != nil {
		return func(string) (string, error) { return "", err }, func() {}
	}
	var mount struct {
		Path    string            `json:"path"`
		Options map[string]string `json:"options"`
	}
	// As Vault's own command does, to learn the engine's version and where it begins.
	err = client.get(ctx, "sys/internal/ui/mounts/"+strings.Trim(v.Mount, "/"), &mount)
	type reply struct {
		data map[string]any
		err  error
	}
	replies := map[string]reply{}
	return func(name string) (string, error) {
		if err != nil {
			return "", err
		}
		slash := strings.LastIndexByte(name, '/')
		if slash <= 0 {
			return "", errors.New("the reference needs a path and a key: $secret://MANAGER/ID/PATH/KEY")
		}
		path, key := name[:slash], name[slash+1:]
		r, known := replies[path]
		if !known {
			r.data, r.err = client.read(ctx, strings.Trim(v.Mount, "/")+"/"+path, mount.Path, mount.Options["version"] == "2")
			replies[path] = r
		}
		if r.err != nil {
			return "", r.err
		}
		secret, isText := r.data[key].(string)
		if !isText {
			return "", errors.New("the path has no string under this key")
		}
		return secret, nil
	}, client.http.CloseIdleConnections
}

// vaultClient calls a Vault.
type vaultClient struct {
	*vault
	http  *http.Client
	token string
}

func (v *vault) connect() (*vaultClient, error) {
	token, err := os.ReadFile(v.TokenFile)
	if err != nil {
		return nil, errors.New("the manager's token cannot be read")
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if v.CAFile != "" {
		pem, err := os.ReadFile(v.CAFile)
		config.RootCAs = x509.NewCertPool()
		if err != nil || !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, errors.New("the manager's ca_file cannot be read")
		}
	}
	return &vaultClient{v, &http.Client{
		Timeout:   vaultTimeout,
		Transport: &http.Transport{TLSClientConfig: config},
		// A redirect would take the token to another host.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}, strings.TrimSpace(string(token))}, nil
}

// read returns the keys of a path. Version 2 keeps them below data, behind the engine's path.
func (c *vaultClient) read(ctx context.Context, path, engine string, version2 bool) (map[string]any, error) {
	if !version2 {
		data := map[string]any{}
		return data, c.get(ctx, path, &data)
	}
	var data struct {
		Data map[string]any `json:"data"`
	}
	err := c.get(ctx, engine+"data/"+strings.TrimPrefix(path, engine), &data)
	return data.Data, err
}

// get reads the data of an answer. Errors do not repeat what the manager says: it may be
// about other groups.
func (c *vaultClient) get(ctx context.Context, path string, data any) error {
	segments := strings.Split(path, "/")
	for i, s := range segments {
		if s == "." || s == ".." {
			return errors.New("the path must not contain . or .. segments")
		}
		segments[i] = url.PathEscape(s)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(c.URL, "/")+"/v1/"+strings.Join(segments, "/"), nil)
	if err != nil {
		return errors.New("the path cannot be requested")
	}
	req.Header.Set("X-Vault-Token", c.token)
	req.Header.Set("X-Vault-Request", "true")
	if c.Namespace != "" {
		req.Header.Set("X-Vault-Namespace", c.Namespace)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return errors.New("the manager cannot be reached")
	}
	defer func() { _ = resp.Body.Close() }()
	switch {
	case resp.StatusCode == http.StatusNotFound:
		return errors.New("the manager has no secret at this path")
	case resp.StatusCode == http.StatusForbidden:
		return errors.New("the manager refuses the servers' token for this path")
	case resp.StatusCode != http.StatusOK:
		return fmt.Errorf("the manager responded with %d", resp.StatusCode)
	}
	answer := struct {
		Data any `json:"data"`
	}{data}
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxVaultReply)).Decode(&answer); err != nil {
		return errors.New("the manager's response cannot be read")
	}
	return nil
}
