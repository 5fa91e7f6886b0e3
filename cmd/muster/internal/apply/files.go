package apply

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// maxFile bounds one input file.
const maxFile = 64 << 20

// Files finds and reads the files that arguments name. The argument "-" is stdin.
type Files struct {
	Stdin io.Reader
	// Path resolves a file name that the user gave.
	Path func(name string) string
}

// Expand returns the argument, or for a directory its YAML and JSON files, sorted by path. It follows
// symbolic links and lists each file once. Whatever could hide a file is an error, because sync would
// delete that file's objects.
func (f Files) Expand(arg string) ([]string, error) {
	if arg == "-" {
		return []string{"-"}, nil
	}
	info, err := os.Stat(f.Path(arg))
	if err != nil {
		return nil, fmt.Errorf("read files: %w", err)
	}
	if !info.IsDir() {
		return []string{arg}, nil
	}
	root := f.realPath(arg)
	w := &walk{Files: f, root: root, seen: map[string]bool{root: true}}
	if err := w.directory(arg, root); err != nil {
		return nil, fmt.Errorf("read files: %w", err)
	}
	if len(w.names) == 0 {
		return nil, fmt.Errorf("%s has no .yaml, .yml or .json file", arg)
	}
	slices.Sort(w.names)
	return w.names, nil
}

// realPath returns the absolute path of a file without symbolic links, or the name if it has no
// such path, like stdin or a pipe.
func (f Files) realPath(name string) string {
	if name == "-" {
		return name
	}
	path, err := filepath.EvalSymlinks(f.Path(name))
	if err != nil {
		return name
	}
	if filepath.IsAbs(path) {
		return path
	}
	// The working directory may be reached by a link too.
	dir, err := os.Getwd()
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return path
	}
	return filepath.Join(dir, path)
}

// walk collects the files of a directory tree.
type walk struct {
	Files
	root  string          // resolved
	seen  map[string]bool // resolved files and directories
	names []string
}

// directory reads the directory that the user knows as name, and that resolves to path.
func (w *walk) directory(name, path string) error {
	entries, err := os.ReadDir(path)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		// A mounted ConfigMap keeps its versions in ..data and ..TIMESTAMP, and links to them.
		if strings.HasPrefix(entry.Name(), ".") {
			continue
		}
		if err := w.entry(filepath.Join(name, entry.Name()), filepath.Join(path, entry.Name()), entry.Type()); err != nil {
			return err
		}
	}
	return nil
}

func (w *walk) entry(name, path string, mode fs.FileMode) error {
	if mode&fs.ModeSymlink != 0 {
		info, err := os.Stat(path)
		if err != nil {
			return fmt.Errorf("%s is a broken link; fix or remove it: %w", name, err)
		}
		target := w.realPath(path)
		if !w.seen[target] && (isWithin(path, target) || isWithin(w.root, target)) {
			return fmt.Errorf("%s is a link to the parent directory %s; remove it, or link to the files that you need", name, target)
		}
		path, mode = target, info.Mode()
	}
	switch {
	case w.seen[path]:
	case mode.IsDir():
		w.seen[path] = true
		return w.directory(name, path)
	case !slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(filepath.Ext(name))):
	case !mode.IsRegular():
		return fmt.Errorf("%s is not a regular file; pass it as an argument, or remove it", name)
	default:
		w.seen[path] = true
		w.names = append(w.names, name)
	}
	return nil
}

// isWithin reports whether a path is in a directory, at any depth.
func isWithin(path, dir string) bool {
	rel, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rel)
}

// ReadFile returns the content of a file of at most 64 MiB.
func (f Files) ReadFile(name string) ([]byte, error) {
	var r io.Reader = f.Stdin
	if name != "-" {
		file, err := os.Open(f.Path(name))
		if err != nil {
			return nil, fmt.Errorf("read files: %w", err)
		}
		defer file.Close()
		r = file
	}
	data, err := io.ReadAll(io.LimitReader(r, maxFile+1))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	if len(data) > maxFile {
		return nil, fmt.Errorf("%s is larger than %d MiB", name, maxFile>>20)
	}
	return data, nil
}

// Texts are the contents of the files of some arguments, at one time.
type Texts []argument

// argument has the same *text as other arguments for a file that they name too.
type argument struct {
	name  string
	files []*text
}

type text struct {
	name string
	data []byte
	code codeFiles
}

// errFilesChanged means that what was read may be a mix of two versions.
var errFilesChanged = errors.New("the files changed while they were read; run the command again")

// Load reads files, directories or stdin.
func (f Files) Load(args []string) (Texts, error) {
	if len(args) == 0 {
		return nil, errors.New("no file: -f FILE, -f DIR or -f -")
	}
	state, err := f.stateOf(args)
	if err != nil {
		return nil, err
	}
	texts, byPath := make(Texts, len(args)), map[string]*text{}
	for i, arg := range args {
		names, err := f.Expand(arg)
		if err != nil {
			return nil, err
		}
		texts[i].name = arg
		for _, name := range names {
			path := f.realPath(name)
			if byPath[path] == nil {
				data, err := f.ReadFile(name)
				if err != nil {
					return nil, err
				}
				byPath[path] = &text{name: name, data: data}
			}
			texts[i].files = append(texts[i].files, byPath[path])
		}
	}
	if now, err := f.stateOf(args); err != nil || now != state {
		return nil, errFilesChanged
	}
	return texts, nil
}

// stateOf describes the regular files of arguments. It changes when one is added, removed or written,
// or when a link leads elsewhere.
func (f Files) stateOf(args []string) (string, error) {
	var b strings.Builder
	for _, arg := range args {
		if arg == "-" {
			continue
		}
		names, err := f.Expand(arg)
		if err != nil {
			return "", err
		}
		for _, name := range names {
			info, err := os.Stat(f.Path(name))
			if err != nil {
				return "", fmt.Errorf("read files: %w", err)
			}
			if info.Mode().IsRegular() {
				fmt.Fprintln(&b, name, f.realPath(name), info.Size(), info.ModTime().UnixNano())
			}
		}
	}
	return b.String(), nil
}
