package integration

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/spawn"
)

// printedLine matches a comment that gives a line of an example's output.
var printedLine = regexp.MustCompile(`(?:#|//) prints (.*)`)

// TestSearchPage runs the examples of docs/search.md, and compares their output with the page.
func TestSearchPage(t *testing.T) {
	t.Parallel()
	t.Run("redis-cli", func(t *testing.T) {
		t.Parallel()
		cli := spawn.Program(t, "redis-cli") + " --no-raw -p " + strconv.Itoa(startLarder(t).Port)
		for _, step := range strings.Split(strings.Join(pageBlocks(t, "search.md", "console", 3), ""), "$ redis-cli")[1:] {
			args, want, _ := strings.Cut(step, "\n")
			if got, err := runTool("sh", "-c", cli+args); err != nil || got != want {
				t.Errorf("redis-cli%s: %v; got:\n%swant:\n%s", args, err, got, want)
			}
		}
	})
	t.Run("python", func(t *testing.T) {
		t.Parallel()
		runPageExamples(t, "search.md", "python", "main.py", redisVLPython(t))
	})
	t.Run("go", func(t *testing.T) {
		long.Test(t, "compiles programs")
		t.Parallel()
		runPageExamples(t, "search.md", "go", "main.go", "go", "run")
	})
}

// pageBlocks returns a page's code blocks in a language, of which there must be count.
func pageBlocks(t *testing.T, name, language string, count int) []string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join("..", "docs", name))
	if err != nil {
		t.Fatal(err)
	}
	blocks := strings.Split(string(page), "```"+language+"\n")[1:]
	if len(blocks) != count {
		t.Fatalf("the page has %d %s blocks, want %d", len(blocks), language, count)
	}
	for i := range blocks {
		blocks[i], _, _ = strings.Cut(blocks[i], "```")
	}
	return blocks
}

// runPageExamples runs a page's examples in a language. The first block is the start of each of the others.
func runPageExamples(t *testing.T, page, language, fileName, program string, args ...string) {
	t.Helper()
	blocks := pageBlocks(t, page, language, 3)
	start := strings.ReplaceAll(blocks[0], "6379", strconv.Itoa(startLarder(t).Port))
	for _, example := range blocks[1:] {
		file := filepath.Join(t.TempDir(), fileName)
		if err := os.WriteFile(file, []byte(start+example), 0o600); err != nil {
			t.Fatal(err)
		}
		var want []string
		for _, match := range printedLine.FindAllStringSubmatch(example, -1) {
			want = append(want, strings.Fields(match[1])...)
		}
		got, err := nodes.Run(exec.Command(program, append(args, file)...), pageTimeout)
		if err != nil || !slices.Equal(strings.Fields(got), want) {
			t.Errorf("%v; got %q, want the words %q, from:\n%s", err, got, want, example)
		}
	}
}
