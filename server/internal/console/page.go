package console

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"time"
)

// files holds the page: JavaScript modules that browsers load directly, with third-party ones in vendor. There is no
// build step.
//
//go:embed page
var files embed.FS

// policy is the Content-Security-Policy. The page may load only its own files and call only its own server, so a script
// injected through a value could not run even if the page treated it as markup.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// contentTypes maps file extensions to MIME types, independently of the system's table.
var contentTypes = map[string]string{
	".html": "text/html; charset=utf-8",
	".js":   "text/javascript; charset=utf-8",
	".css":  "text/css; charset=utf-8",
	".svg":  "image/svg+xml",
	".txt":  "text/plain; charset=utf-8",
}

// file is a static file ready to be served.
type file struct {
	text []byte
	tag  string // its ETag
	kind string
}

// Page returns a handler that serves the static files under /console/, and redirects / there. It needs no
// authentication, because the files contain no data.
func Page() http.Handler {
	served := map[string]file{}
	err := fs.WalkDir(files, "page", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := files.ReadFile(name)
		if err != nil {
			return err
		}
		sum := sha256.Sum256(text)
		at := "/console/" + strings.TrimSuffix(strings.TrimPrefix(name, "page/"), "index.html")
		served[at] = file{text, `"` + hex.EncodeToString(sum[:12]) + `"`, contentTypes[path.Ext(name)]}
		return nil
	})
	if err != nil {
		panic(err) // the files are embedded
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", policy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cache-Control", "no-cache") // revalidate on every use
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			h.Set("Allow", "GET, HEAD")
			http.Error(w, "method not allowed", http.StatusMethodNotAllowed)
			return
		}
		if r.URL.Path == "/" || r.URL.Path == "/console" {
			http.Redirect(w, r, "/console/", http.StatusFound)
			return
		}
		f, known := served[r.URL.Path]
		if !known {
			http.Error(w, "file not found", http.StatusNotFound)
			return
		}
		h.Set("Content-Type", f.kind)
		h.Set("ETag", f.tag)
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(f.text))
	})
}
