package secrets

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
)

// maxSecret bounds a secret, in bytes: a chain of certificates fits.
const maxSecret = 64 << 10

// Managers looks up secrets in the managers of a file, which it reads each time. The zero value
// has none.
type Managers struct {
	File string
}

// Check reports what is wrong with the file.
func (m Managers) Check() error {
	if m.File == "" {
		return nil
	}
	_, err := readFile(m.File)
	return err
}

// Lookup implements admin.Secrets. A group learns nothing about managers that it may not use.
func (m Managers) Lookup(ctx context.Context, group string, refs []string) (map[string]string, map[string]error) {
	found, failed := map[string]string{}, map[string]error{}
	var managers []manager
	if m.File != "" {
		var err error
		if managers, err = readFile(m.File); err != nil {
			for _, ref := range refs {
				failed[ref] = errors.New("the servers' secret managers file cannot be read")
			}
			return found, failed
		}
	}
	asked := map[string][]string{} // references by manager
	for _, ref := range refs {
		name, _ := split(ref)
		asked[name] = append(asked[name], ref)
	}
	var wg sync.WaitGroup
	var mu sync.Mutex
	for name, refs := range asked {
		i := slices.IndexFunc(managers, func(m manager) bool { return m.Name == name && m.serves(group) })
		if i < 0 {
			mu.Lock()
			for _, ref := range refs {
				failed[ref] = fmt.Errorf("the servers have no secret manager %s for this group", name)
			}
			mu.Unlock()
			continue
		}
		wg.Go(func() {
			read, done := managers[i].reader(ctx)
			defer done()
			for _, ref := range refs {
				_, key := split(ref)
				secret, err := read(key)
				if err == nil && len(secret) > maxSecret {
					err = fmt.Errorf("it is longer than %d bytes", maxSecret)
				}
				mu.Lock()
				if err != nil {
					failed[ref] = err
				} else {
					found[ref] = secret
				}
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return found, failed
}

// reader returns a function that reads secrets, and one that ends the lookup.
func (m manager) reader(ctx context.Context) (read func(name string) (string, error), done func()) {
	switch {
	case m.Vault != nil:
		return m.Vault.reader(ctx)
	case m.Directory != "":
		return m.readFile, func() {}
	}
	return m.readVariable, func() {}
}

func (m manager) readVariable(name string) (string, error) {
	if !matches(m.Variables, name) {
		return "", errors.New("this group may not read the variable")
	}
	value, found := os.LookupEnv(name)
	if !found {
		return "", errors.New("the variable is not set on the leader")
	}
	return value, nil
}

// readFile reads a file of the directory, or of one below it; links lead nowhere else.
func (m manager) readFile(name string) (_ string, err error) {
	root, err := os.OpenRoot(m.Directory)
	if err != nil {
		return "", errors.New("the manager's directory cannot be read")
	}
	defer func() { err = errors.Join(err, root.Close()) }()
	f, err := root.Open(name)
	if err != nil {
		return "", errors.New("the file does not exist, or the server cannot read it")
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		return "", errors.New("this is not a regular file")
	}
	text, err := io.ReadAll(io.LimitReader(f, maxSecret+2))
	if err != nil {
		return "", errors.New("the file cannot be read")
	}
	// Editors and `echo` end a file with a line break that is not part of the secret.
	return strings.TrimSuffix(strings.TrimSuffix(string(text), "\n"), "\r"), nil
}
