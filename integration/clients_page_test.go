package integration

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// pageConstructor is the line of a program in docs/clients.md that the page's other blocks take the place of.
var pageConstructor = regexp.MustCompile(`(?m)^.*\bclient :?= .*\n`)

// pageOutput is what a whole program says that it prints; the others print hello.
var pageOutput = regexp.MustCompile(`// prints (.*)`)

// pagePorts are the ports that docs/clients.md names.
var pagePorts = regexp.MustCompile(`\b(6379|700[123])\b`)

// TestClientsPage runs the programs of docs/clients.md. A block that is no whole program takes the place of the statement in
// the first one of its language that makes the client.
func TestClientsPage(t *testing.T) {
	long.Test(t, "runs a whole page of the documentation, with the waits that it tells the reader of")
	t.Parallel()
	page, err := os.ReadFile(filepath.Join("..", "docs", "clients.md"))
	if err != nil {
		t.Fatal(err)
	}
	one, several := strconv.Itoa(startLarder(t).port), strconv.Itoa(startLarder(t, "--cluster-enabled", "yes", "--shards", "2").port)
	for _, language := range []struct {
		name, ending string
		run          func(t *testing.T, file string) (string, error)
	}{
		{"go", "go", func(t *testing.T, file string) (string, error) {
			return runFor(t, docsPatience, nil, "go", "run", file)
		}},
		{"python", "py", runPython},
		{"js", "js", runNode},
	} {
		t.Run(language.name, func(t *testing.T) {
			t.Parallel()
			blocks := strings.Split(string(page), "```"+language.name+"\n")[1:]
			if len(blocks) < 3 {
				t.Fatalf("the page has %d programs", len(blocks))
			}
			first, _, _ := strings.Cut(blocks[0], "```")
			if len(pageConstructor.FindAllString(first, -1)) != 1 {
				t.Fatalf("not one line makes the client:\n%s", first)
			}
			for i, block := range blocks {
				code, _, _ := strings.Cut(block, "```")
				want := "hello\n"
				if said := pageOutput.FindStringSubmatch(code); said != nil {
					want = said[1] + "\n"
				} else if i > 0 {
					code = pageConstructor.ReplaceAllLiteralString(first, code)
				}
				port := one
				if strings.Contains(code, "Cluster") {
					port = several
				}
				file := filepath.Join(t.TempDir(), "main."+language.ending)
				if err := os.WriteFile(file, []byte(pagePorts.ReplaceAllString(code, port)), 0o600); err != nil {
					t.Fatal(err)
				}
				if out, err := language.run(t, file); err != nil || !strings.HasSuffix(out, want) { // libraries log, too
					t.Errorf("program %d: %v; it said %q, want %q:\n%s", i+1, err, out, want, code)
				}
			}
		})
	}
}

// runPython runs a program with a Python that has the library redis: the one in PATH, or the system's.
func runPython(t *testing.T, file string) (string, error) {
	t.Helper()
	for _, python := range []string{"python3", "/usr/bin/python3"} {
		if _, err := runTool(t, nil, python, "-c", "import redis"); err == nil {
			return runTool(t, nil, python, file)
		}
	}
	t.Skip("no python3 has redis-py")
	return "", nil
}

// runNode runs a program where LARDER_IOREDIS says where ioredis is.
func runNode(t *testing.T, file string) (string, error) {
	t.Helper()
	folder := os.Getenv("LARDER_IOREDIS")
	if folder == "" {
		t.Skip("LARDER_IOREDIS does not say where ioredis is")
	}
	return runTool(t, nil, "env", "NODE_PATH="+filepath.Join(folder, "node_modules"), "node", file)
}
