package console

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"path"
	"regexp"
	"strings"
	"testing"
)

func ask(method, at, tag string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, at, nil)
	r.Header.Set("If-None-Match", tag)
	w := httptest.NewRecorder()
	Page().ServeHTTP(w, r)
	return w
}

// TestEveryFileIsServedWithThePolicy: one without it could be opened by itself, and run what is in it.
func TestEveryFileIsServedWithThePolicy(t *testing.T) {
	if w := ask("GET", "/", ""); w.Code != http.StatusFound || w.Header().Get("Location") != "/console/" {
		t.Errorf("/ leads to %d %q", w.Code, w.Header().Get("Location"))
	}
	for _, at := range []string{"/console/", "/console/app.js", "/console/style.css", "/console/vendor/uPlot.esm.js", "/console/icon.svg"} {
		w := ask("GET", at, "")
		if w.Code != http.StatusOK || w.Body.Len() == 0 || w.Header().Get("Content-Type") == "" {
			t.Errorf("%s: %d %q with %d bytes", at, w.Code, w.Header().Get("Content-Type"), w.Body.Len())
		}
		if got := w.Header().Get("Content-Security-Policy"); !strings.HasPrefix(got, "default-src 'none'; script-src 'self';") {
			t.Errorf("%s: the policy is %q", at, got)
		}
		if again := ask("GET", at, w.Header().Get("ETag")); again.Code != http.StatusNotModified || again.Body.Len() != 0 {
			t.Errorf("%s is sent again though it is known: %d", at, again.Code)
		}
	}
	for _, at := range []string{"/console/nothing", "/console/page.go", "/console/../page.go", "/console/vendor/", "/console/index.html"} {
		if w := ask("GET", at, ""); w.Code != http.StatusNotFound || w.Header().Get("Content-Security-Policy") == "" {
			t.Errorf("%s: %d", at, w.Code)
		}
	}
	if w := ask("POST", "/console/", ""); w.Code != http.StatusMethodNotAllowed {
		t.Errorf("a POST: %d", w.Code)
	}
}

// TestThePageHasAllThatItLoads follows the imports of its modules and the links of its HTML.
func TestThePageHasAllThatItLoads(t *testing.T) {
	loads := regexp.MustCompile(`(?:\bfrom|\bimport) ?"([^"\n]+)"|(?:href|src)="([^"#$\n]+)"`)
	links := 0
	err := fs.WalkDir(files, "page", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		if contentTypes[path.Ext(name)] == "" {
			t.Errorf("%s has no type to be sent as", name)
		}
		text, err := files.ReadFile(name)
		if err != nil {
			return err
		}
		for _, match := range loads.FindAllStringSubmatch(string(text), -1) {
			links++
			if _, err := fs.Stat(files, path.Join(path.Dir(name), match[1]+match[2])); err != nil {
				t.Errorf("%s loads %q: %v", name, match[1]+match[2], err)
			}
		}
		return nil
	})
	if err != nil || links < 20 {
		t.Errorf("%v, %d links", err, links)
	}
}
