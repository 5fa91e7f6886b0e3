package setup

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/user"
	"path/filepath"
	"strconv"

	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/atomicfile"
	"github.com/musterhq/muster/join"
	"github.com/musterhq/muster/relay"
)

const unfinishedHeader = "# muster setup has not finished: run it again.\n"

// unfinished returns the text of the file until the daemon has been ready once.
func unfinished(s settings) []byte {
	text, _ := yaml.Marshal(s) // strings and lists of strings cannot fail
	return append([]byte(unfinishedHeader), text...)
}

// finished returns the final text of the file. It lacks bootstrap, with which a server that has lost its data would
// create a second cluster, and has only the ID of the join token.
func (r role) finished(s settings) []byte {
	header := fmt.Appendf(nil, "# After a change, run: systemctl restart %s\n# \"muster config print %s\" lists every setting.\n", r.unit, r.name)
	if token, err := join.ParseToken(s.text("join_token")); err == nil {
		hash := token.Hash()
		header = fmt.Appendf(header, "# This host joined with the token %x.\n", hash[:4])
	}
	s = maps.Clone(s)
	delete(s, "bootstrap")
	delete(s, "join_token")
	text, _ := yaml.Marshal(s) // as above
	return append(header, text...)
}

// plan reports whether the text of the role's file is already the result of some settings. It returns an error
// if the text must not be replaced. hasData tells whether a daemon has joined a cluster or created one in a directory.
func (r role) plan(old []byte, s settings, hasData func(dir string) bool) (done bool, err error) {
	var was settings
	_ = yaml.Unmarshal(old, &was) // a file that does not parse cannot be in use
	dir := cmp.Or(was.text("data_dir"), r.dataDir())
	switch {
	case !hasData(dir) && !hasData(r.dataDir()):
		return false, nil
	case bytes.Equal(old, r.finished(s)):
		return true, nil
	case bytes.HasPrefix(old, []byte(unfinishedHeader)) && was.bootstraps() == s.bootstraps():
		return false, nil
	}
	return false, &cmdline.Failure{
		Err: fmt.Errorf("this host is already set up as %s, with other settings or another token", r.name), Code: cmdline.ExitConflict,
		Try: fmt.Sprintf("edit %s and run systemctl restart %s; or, to start anew, stop it and move %s away", r.file(), r.unit, dir),
	}
}

func (r role) hasData(dir string) bool {
	if r.name == "server" {
		_, err := os.Stat(filepath.Join(dir, "raft"))
		return err == nil
	}
	return join.Joined(filepath.Join(dir, "tls")) || relay.LastCachedGroup(dir) != "" || dataplane.LastCachedGroup(dir) != ""
}

// keepOld saves the text of the role's file under a new name, unless it is the package's or an earlier attempt's.
func (r role) keepOld(a *cmdline.App, old []byte) error {
	shipped, _ := os.ReadFile("/usr/share/muster/" + r.name + ".yaml") // missing without the package
	if len(old) == 0 || bytes.Equal(old, shipped) || bytes.HasPrefix(old, []byte(unfinishedHeader)) {
		return nil
	}
	for n := 1; ; n++ {
		name := r.file() + ".old" + strconv.Itoa(n)
		switch err := os.Link(r.file(), name); {
		case err == nil:
			a.Say("The previous settings are in %s.", name)
			return nil
		case !errors.Is(err, fs.ErrExist):
			return err
		}
	}
}

// write replaces the role's file with one that only its user can read.
func (r role) write(text []byte) error {
	owner, err := user.Lookup(r.user)
	if err != nil {
		return err
	}
	uid, uidErr := strconv.Atoi(owner.Uid)
	gid, gidErr := strconv.Atoi(owner.Gid)
	if err := errors.Join(uidErr, gidErr); err != nil {
		return err
	}
	return atomicfile.WriteFunc(r.file(), 0o600, func(f *os.File) error {
		_, err := f.Write(text)
		return errors.Join(err, f.Chown(uid, gid))
	})
}
