package invalidation

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/spawn"
)

func readPage(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/invalidation.md")
	must(t, err)
	return string(page)
}

// startServer starts a single Larder server on loopback.
func startServer(t *testing.T, directives ...string) {
	t.Helper()
	cmd := exec.Command(larderBinary, append([]string{"server", "--bind", "127.0.0.1", "--admin-port", "0", "--dir", t.TempDir()}, directives...)...)
	must(t, spawn.Start(cmd))
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have exited
		_ = cmd.Wait()
	})
}

// TestInvalidationPage follows the manual's example on other ports.
func TestInvalidationPage(t *testing.T) {
	long.Test(t, "compiles a program")
	t.Parallel()
	server := ownPostgres(t)
	port, err := nodes.FreePort("127.0.0.1")
	must(t, err)
	startServer(t, "--port", fmt.Sprint(port))
	page := strings.NewReplacer("localhost:5432", fmt.Sprint("127.0.0.1:", server.Port), "6379", fmt.Sprint(port)).Replace(readPage(t))
	block := func(language string, n int) string {
		text, _, _ := strings.Cut(strings.Split(page, "```"+language+"\n")[n+1], "```")
		return text
	}
	s := &setup{t: t, cache: redis.NewClient(&redis.Options{Addr: fmt.Sprint("127.0.0.1:", port)})}
	defer s.cache.Close()
	s.db = s.connect(server, "postgres")
	s.exec("CREATE DATABASE shop")
	s.db = s.connect(server, "shop")
	s.exec(block("sql", 0))
	command := strings.Fields(strings.ReplaceAll(regexp.MustCompile(`PGPASSWORD=\S+ larder invalidate .*`).FindString(page), "'", ""))
	launch(t, command[:1], command[3:]...).awaitReady()

	dir := t.TempDir()
	root, err := filepath.Abs("../..")
	must(t, err)
	for name, text := range map[string]string{
		"main.go": block("go", 0), "main.py": block("python", 0), "go.work": fmt.Sprintf("go 1.27.0\nuse %q\nuse %q\n", root, filepath.Join(root, "client")),
	} {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	programs := [][]string{{"go", "run", "main.go"}}
	if python := "/usr/bin/python3"; exec.Command(python, "-c", "import psycopg, redis").Run() == nil {
		programs = append(programs, []string{python, "main.py"})
	} else {
		t.Log("the Python example is not run: it needs Debian's python3-psycopg and python3-redis")
	}
	for _, program := range programs {
		expectOutput := func(want string) {
			ctx, cancel := context.WithTimeout(t.Context(), 10*timeout)
			defer cancel()
			cmd := exec.CommandContext(ctx, program[0], program[1:]...)
			cmd.Dir, cmd.Stderr = dir, os.Stderr
			if got, err := cmd.Output(); err != nil || strings.TrimSpace(string(got)) != want {
				t.Fatalf("%s: got %q, %v; want %q", program, got, err, want)
			}
			s.expect(true, "user:42")
		}
		expectOutput("Ada")
		s.exec(block("sql", 1))
		s.awaitDeleted("user:42")
		expectOutput("Grace")
		s.exec("UPDATE users SET name = 'Ada'")
		s.awaitDeleted("user:42")
	}
}
