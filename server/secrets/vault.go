package secrets

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"

	"github.com/musterhq/muster/internal/names"
)

// vault is a HashiCorp Vault or OpenBao with a key-value engine, version 1 or 2.
type vault struct {
	URL       string `yaml:"url"`
	Mount     string `yaml:"mount"` // of the engine; a path below it may follow
	TokenFile string `yaml:"token_file"`
	Namespace string `yaml:"namespace"`
	CAFile    string `yaml:"ca_file"`
	// UseProxy follows HTTPS_PROXY and NO_PROXY. It is off by default, since a Vault is usually reached directly also where they are set.
	UseProxy bool `yaml:"use_proxy"`

	names *names.Resolver
}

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
	engine, err := client.engine(ctx)
	var mu sync.Mutex
	paths := map[string]func() (map[string]any, error){}
	return func(name string) (string, error) {
		if err != nil {
			return "", err
		}
		slash := strings.LastIndexByte(name, '/')
		if slash <= 0 {
			return "", errors.New("the reference needs a path and a key: $secret://MANAGER/ID/PATH/KEY")
		}
		path, key := name[:slash], name[slash+1:]
		mu.Lock()
		if paths[path] == nil {
			paths[path] = sync.OnceValues(func() (map[string]any, error) { return client.read(ctx, engine, path) })
		}
		readPath := paths[path]
		mu.Unlock()
		data, err := readPath()
		if err != nil {
			return "", err
		}
		const noString = "the path has no string under this key"
		switch value := data[key].(type) {
		case string:
			return value, nil
		case nil:
			return "", notFoundError(noString)
		}
		return "", errors.New(noString)
	}, client.http.CloseIdleConnections
}

// engine is a key-value engine.
type engine struct {
	Path    string            `json:"path"`
	Options map[string]string `json:"options"`
}

// engine finds out the engine's version and where it begins, as Vault's own command does.
func (c *vaultClient) engine(ctx context.Context) (engine, error) {
	var resp struct{ Data engine }
	err := c.call(ctx, http.MethodGet, "sys/internal/ui/mounts/"+strings.Trim(c.Mount, "/"), &resp)
	switch {
	case errors.Is(err, ErrNotFound):
		err = errors.New("the manager has no engine at its mount")
	case errors.Is(err, errForbidden):
		err = errors.New("the manager refuses the servers' token: it has expired, or has no access to the mount")
	}
	return resp.Data, err
}

// read returns the keys of a path. Version 2 keeps them below data, behind the engine's path.
func (c *vaultClient) read(ctx context.Context, e engine, path string) (map[string]any, error) {
	var resp struct{ Data map[string]any }
	path = strings.Trim(c.Mount, "/") + "/" + path
	version2 := e.Options["version"] == "2"
	if version2 {
		path = e.Path + "data/" + strings.TrimPrefix(path, e.Path)
	}
	if err := c.call(ctx, http.MethodGet, path, &resp); err != nil {
		return nil, err
	}
	if version2 {
		resp.Data, _ = resp.Data["data"].(map[string]any)
	}
	if resp.Data == nil {
		return nil, errUnreadable
	}
	return resp.Data, nil
}
