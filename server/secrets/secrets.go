package secrets

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/server/internal/acme"
)

const (
	// maxSecret bounds a secret, in bytes: a chain of certificates fits.
	maxSecret = 64 << 10
	// concurrentReads bounds the secrets that one lookup reads from a manager at a time.
	concurrentReads = 32
)

// ErrNotFound matches the error for a secret of which a working manager says that it does not exist, or is empty.
// An outage or a lack of permission is another error.
var ErrNotFound = errors.New("the secret does not exist")

// ErrEmpty is the error for a secret that has nothing but white space. It matches ErrNotFound.
var ErrEmpty error = notFoundError("it is empty")

type notFoundError string

func (e notFoundError) Error() string      { return string(e) }
func (notFoundError) Is(target error) bool { return target == ErrNotFound }

// ErrNoManager matches the error for a reference that the file gives the group no manager for, or for a variable that the
// manager does not list.
var ErrNoManager = errors.New("no secret manager gives the group this secret")

type noManagerError string

func (e noManagerError) Error() string      { return string(e) }
func (noManagerError) Is(target error) bool { return target == ErrNoManager }

// ManagerOf returns the name of the manager in a reference.
func ManagerOf(ref string) string {
	manager, _ := split(ref)
	return manager
}

// Managers looks up secrets in the managers of a file, which it reads each time. The zero value
// has none.
type Managers struct {
	File string

	names *names.Resolver // may be nil
}

// New returns the Managers of a file. Unlike a literal, they remember the managers' addresses while DNS fails.
func New(file string) Managers { return Managers{File: file, names: new(names.Resolver)} }

// Check reports what is wrong with the file.
func (m Managers) Check() error {
	if m.File == "" {
		return nil
	}
	_, err := readFile(m.File, m.names)
	return err
}

// Issuers returns the ACME issuers. Lookup reads nothing from them.
func (m Managers) Issuers() (acme.Issuers, error) {
	if m.File == "" {
		return acme.Issuers{}, nil
	}
	managers, err := readFile(m.File, m.names)
	issuers := acme.Issuers{}
	for _, one := range managers {
		if one.ACME != nil {
			one.ACME.Serves = one.serves
			issuers[strings.TrimPrefix(one.Name, issuerPrefix)] = one.ACME
		}
	}
	return issuers, err
}

// Lookup implements admin.Secrets. A group learns nothing about managers that it may not use.
func (m Managers) Lookup(ctx context.Context, group string, refs []string) (map[string]string, map[string]error) {
	found, failed := map[string]string{}, map[string]error{}
	var managers []manager
	if m.File != "" {
		var err error
		if managers, err = readFile(m.File, m.names); err != nil {
			for _, ref := range refs {
				failed[ref] = errors.New("the servers' secret managers file cannot be read")
			}
			return found, failed
		}
	}
	asked := map[string][]string{} // references by manager
	for _, ref := range refs {
		asked[ManagerOf(ref)] = append(asked[ManagerOf(ref)], ref)
	}
	var wg sync.WaitGroup
	var mu sync.Mutex
	for name, refs := range asked {
		i := slices.IndexFunc(managers, func(m manager) bool { return m.Name == name && m.ACME == nil && m.serves(group) })
		if i < 0 {
			mu.Lock()
			for _, ref := range refs {
				failed[ref] = noManagerError("the servers have no secret manager " + name + " for this group")
			}
			mu.Unlock()
			continue
		}
		wg.Go(func() {
			read, done := managers[i].reader(ctx)
			defer done()
			var reads errgroup.Group
			reads.SetLimit(concurrentReads)
			for _, ref := range refs {
				reads.Go(func() error {
					_, key := split(ref)
					secret, err := read(key)
					mu.Lock()
					defer mu.Unlock()
					switch {
					case err != nil:
						failed[ref] = err
					case strings.TrimSpace(secret) == "": // whoever empties a leaked key means to end it
						failed[ref] = ErrEmpty
					case len(secret) > maxSecret:
						failed[ref] = fmt.Errorf("it is longer than %d bytes", maxSecret)
					case !utf8.ValidString(secret):
						failed[ref] = errors.New("it is not valid UTF-8")
					default:
						found[ref] = secret
					}
					return nil
				})
			}
			_ = reads.Wait()
		})
	}
	wg.Wait()
	return found, failed
}

// reader returns a function that reads secrets and is safe for concurrent use, and one that ends the lookup.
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
		return "", noManagerError("this group may not read the variable")
	}
	value, found := os.LookupEnv(name)
	if !found {
		return "", notFoundError("the variable is not set on the leader")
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
	if errors.Is(err, fs.ErrNotExist) {
		return "", notFoundError("the file does not exist")
	}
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
