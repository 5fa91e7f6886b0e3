package console

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"sync"
	"time"
)

//go:embed dist
var dist embed.FS

// contentTypes replaces package mime, whose results depend on files of the machine.
var contentTypes = map[string]string{
	".html": "text/html; charset=utf-8",
	".js":   "text/javascript; charset=utf-8",
	".css":  "text/css; charset=utf-8",
	".svg":  "image/svg+xml",
	".txt":  "text/plain; charset=utf-8",
}

// file is a file of the bundle.
type file struct {
	contentType, hash string
	plain, gzipped    []byte
}

// files loads each file of the bundle when it is first requested.
type files map[string]func() *file

func newFiles() files {
	all := files{}
	names, _ := fs.Glob(dist, "dist/*") // fails only for a malformed pattern
	for _, name := range names {
		all[path.Base(name)] = sync.OnceValue(func() *file {
			data, _ := dist.ReadFile(name) // it is embedded
			var gzipped bytes.Buffer
			zw := gzip.NewWriter(&gzipped)
			_, _ = zw.Write(data) // a buffer cannot fail
			_ = zw.Close()
			hash := sha256.Sum256(data)
			return &file{contentType: contentTypes[path.Ext(name)], hash: fmt.Sprintf("%x", hash[:12]), plain: data, gzipped: gzipped.Bytes()}
		})
	}
	return all
}

// asset serves the file that the path names.
func (all files) asset(w http.ResponseWriter, r *http.Request) {
	if load, ok := all[r.PathValue("name")]; ok {
		load().serve(w, r)
	} else {
		http.NotFound(w, r)
	}
}

// page serves the one HTML page, which shows the view that its URL names. Its links are relative, so that they
// work below whatever path a proxy gives the console.
func (all files) page(w http.ResponseWriter, r *http.Request) {
	page := *all["index.html"]()
	up := strings.Repeat("../", strings.Count(strings.TrimPrefix(r.URL.EscapedPath(), root), "/"))
	page.plain, page.gzipped = bytes.ReplaceAll(page.plain, []byte(root), []byte(up)), nil
	page.serve(w, r)
}

func (f *file) serve(w http.ResponseWriter, r *http.Request) {
	body, tag := f.plain, f.hash
	if f.gzipped != nil && strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		body, tag = f.gzipped, f.hash+"-gzip"
		w.Header().Set("Content-Encoding", "gzip")
	}
	w.Header().Set("Content-Type", f.contentType)
	w.Header().Set("Cache-Control", "no-cache")
	w.Header().Set("Vary", "Accept-Encoding")
	w.Header().Set("ETag", `"`+tag+`"`)
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(body))
}
