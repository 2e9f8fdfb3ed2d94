package integration

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// pageConstructor matches the line that creates the client in a program of docs/clients.md. The page's snippets replace that line.
var pageConstructor = regexp.MustCompile(`(?m)^.*\bclient :?= .*\n`)

// pageOutput matches the comment that states a program's output. Programs without one print hello.
var pageOutput = regexp.MustCompile(`// prints (.*)`)

// pagePorts are the ports that docs/clients.md names.
var pagePorts = regexp.MustCompile(`\b(6379|700[123])\b`)

// Runs the programs of docs/clients.md. A snippet that is not a complete program replaces the client's constructor in the first program of
// its language.
func TestClientsPage(t *testing.T) {
	long.Test(t, "runs a whole page of the manual, including its waits")
	t.Parallel()
	page, err := os.ReadFile(filepath.Join("..", "docs", "clients.md"))
	if err != nil {
		t.Fatal(err)
	}
	standalonePort, clusterPort := strconv.Itoa(startLarder(t).Port), strconv.Itoa(startLarder(t, "--cluster-enabled", "yes", "--shards", "2").Port)
	for _, language := range []struct {
		name, extension string
		run             func(t *testing.T, file string) (string, error)
	}{
		{"go", "go", func(t *testing.T, file string) (string, error) {
			return nodes.Run(exec.Command("go", "run", file), pageTimeout)
		}},
		{"python", "py", runPython},
		{"js", "js", runNode},
	} {
		t.Run(language.name, func(t *testing.T) {
			t.Parallel()
			blocks := strings.Split(string(page), "```"+language.name+"\n")[1:]
			if len(blocks) < 3 {
				t.Fatalf("the page has %d programs, want at least 3", len(blocks))
			}
			first, _, _ := strings.Cut(blocks[0], "```")
			if len(pageConstructor.FindAllString(first, -1)) != 1 {
				t.Fatalf("want exactly one line that creates the client in:\n%s", first)
			}
			for i, block := range blocks {
				code, _, _ := strings.Cut(block, "```")
				want := "hello\n"
				if printed := pageOutput.FindStringSubmatch(code); printed != nil {
					want = printed[1] + "\n"
				} else if i > 0 {
					code = pageConstructor.ReplaceAllLiteralString(first, code)
				}
				port := standalonePort
				if strings.Contains(code, "Cluster") {
					port = clusterPort
				}
				file := filepath.Join(t.TempDir(), "main."+language.extension)
				if err := os.WriteFile(file, []byte(pagePorts.ReplaceAllString(code, port)), 0o600); err != nil {
					t.Fatal(err)
				}
				if out, err := language.run(t, file); err != nil || !strings.HasSuffix(out, want) { // libraries may log before the output
					t.Errorf("program %d exited with %v and printed %q, want %q:\n%s", i+1, err, out, want, code)
				}
			}
		})
	}
}

// runPython runs a program that imports redis-py.
func runPython(t *testing.T, file string) (string, error) {
	t.Helper()
	return runTool(pythonWithRedis(t), file)
}

// pythonWithRedis returns a Python that has redis-py: the one in PATH, or the system's. Without one, it skips the test.
func pythonWithRedis(t *testing.T) string {
	t.Helper()
	for _, python := range []string{"python3", "/usr/bin/python3"} {
		if _, err := runTool(python, "-c", "import redis"); err == nil {
			return python
		}
	}
	t.Skip("no python3 has redis-py")
	return ""
}

// runNode runs a Node.js program. LARDER_IOREDIS names the directory with ioredis.
func runNode(t *testing.T, file string) (string, error) {
	t.Helper()
	dir := os.Getenv("LARDER_IOREDIS")
	if dir == "" {
		t.Skip("LARDER_IOREDIS is not set")
	}
	return runTool("env", "NODE_PATH="+filepath.Join(dir, "node_modules"), "node", file)
}
