package integration

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/long"
)

// regionPage is docs/standby.md, with directories in place of its buckets.
type regionPage struct {
	t    *testing.T
	text string
}

// block returns the code block that starts with prefix.
func (p regionPage) block(prefix string) string {
	p.t.Helper()
	m := regexp.MustCompile("(?s)```\n(" + regexp.QuoteMeta(prefix) + ".*?)```").FindStringSubmatch(p.text)
	if m == nil {
		p.t.Fatalf("the page has no block that begins with %q", prefix)
	}
	return m[1]
}

// run runs a block of commands, with replacements.
func (p regionPage) run(prefix string, replacements ...string) string {
	p.t.Helper()
	cmd := exec.Command("bash", "-euo", "pipefail", "-c", strings.NewReplacer(replacements...).Replace(p.block(prefix)))
	cmd.Dir, cmd.Env = p.t.TempDir(), append(os.Environ(), "PATH="+filepath.Dir(larderProgram)+string(os.PathListSeparator)+os.Getenv("PATH"))
	out, err := cmd.CombinedOutput()
	if err != nil {
		p.t.Fatalf("%s: %v: %s", cmd, err, out)
	}
	return string(out)
}

// printed checks that out matches the page's block that starts with prefix, except for IDs and times. It returns the timestamp in out.
func (p regionPage) printed(prefix, out string) string {
	p.t.Helper()
	pattern := regexp.QuoteMeta(p.block(prefix))
	pattern = regexp.MustCompile(`2026-\S+ \S+`).ReplaceAllLiteralString(pattern, `(\S+ \S+)`)
	m := regexp.MustCompile(strings.NewReplacer("63a8f1ee", `\w{8}`, "4s ago", `\S+ ago`, "entry 5120", `entry \d+`).Replace(pattern)).FindStringSubmatch(out)
	if m == nil {
		p.t.Fatalf("the page shows\n%sbut the command printed\n%s", p.block(prefix), out)
	}
	return m[1]
}

// catchUp waits until larder cluster status on a standby shows a timestamp later than the call.
func (p regionPage) catchUp(n *server) {
	p.t.Helper()
	p.catchUpAt(n.addr())
}

func (p regionPage) catchUpAt(addr string) {
	p.t.Helper()
	now := time.Now()
	eventually(p.t, "the standby catches up", func() bool {
		out := p.run("larder cluster status", "status", "status --addr "+addr)
		if !strings.Contains(out, "standby of") { // no shard has a leader at the moment
			return false
		}
		timestamp, err := backup.ParseMoment(p.printed("standby of", out))
		return err == nil && timestamp.After(now)
	})
}

// Uses the configuration and commands of docs/standby.md. A standby takes over from a killed cluster, recovers a key that it missed, and is
// then followed by the old region.
func TestSecondRegionAsWritten(t *testing.T) {
	long.Test(t, "starts three clusters, and waits for their backups and restore points")
	text, err := os.ReadFile(filepath.Join("..", "docs", "standby.md"))
	if err != nil {
		t.Fatal(err)
	}
	first, second := t.TempDir(), t.TempDir()
	p := regionPage{t, strings.NewReplacer("s3://bucket/larder?region=eu-central-1", first, "s3://other-bucket/larder?region=eu-west-1", second).Replace(string(text))}
	bootstrap := func(directives ...string) []*server {
		nodes := newFounders(t, 3, append(directives, "--backup-log-interval", "1")...)
		startTogether(nodes)
		settle(t, nodes[0], 3)
		return nodes
	}
	awaitBackup := func(n *server, since time.Time) {
		eventually(t, "a backup is complete", func() bool {
			b := status(t, n).Backups
			return b != nil && b.LastOK >= since.UnixMilli()
		})
	}
	start := time.Now()
	old := bootstrap("--backup-to", first)
	awaitBackup(old[0], start)
	var directives []string
	for line := range strings.Lines(p.block("follow-from")) {
		directives = append(directives, strings.Fields("--"+line)...)
	}
	standby := bootstrap(directives...)
	tell(t, old[0], "kept", "1")
	p.catchUp(standby[0])

	// Stop archiving the log, so that no complete restore point contains the next write.
	for _, n := range old {
		if err := clientOf(t, n).ConfigSet(t.Context(), "backup-log-interval", "0").Err(); err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "a write is accepted", func() bool { return clientOf(t, old[0]).HSet(t.Context(), "cart:17", "apples", 3).Err() == nil })
	for _, n := range old {
		n.kill()
	}
	start = time.Now()
	timestamp := p.printed("the cluster accepts writes", p.run("larder cluster promote", "promote", "promote --addr "+standby[0].addr()))
	knows(t, standby[0], "kept", "1")
	knows(t, standby[0], "cart:17", "")
	tell(t, standby[0], "after", "1")

	startTogether(old)
	var listed string
	eventually(t, "the old cluster archives the rest of its log", func() bool {
		listed = p.run("larder backup diff", "2026-12-23 08:36:59.893", timestamp)
		return !strings.HasPrefix(listed, "the stored log has no writes")
	})
	if p.printed("2026-", listed); strings.Count(listed, "\n") != 2 {
		t.Errorf("the diff is\n%s\nwant two lines", listed)
	}
	p.run("larder export", "10.0.0.1:6379", old[0].addr(), "127.0.0.1:6379", standby[0].addr())

	for _, n := range old {
		n.kill()
	}
	awaitBackup(standby[0], start)
	back := bootstrap("--follow-from", second)
	p.catchUp(back[0])
	keys, err := clientOf(t, back[0]).Keys(t.Context(), "*").Result()
	if slices.Sort(keys); fmt.Sprint(keys) != "[after cart:17 kept]" {
		t.Errorf("the old region has the keys %v (%v), want [after cart:17 kept]", keys, err)
	}
}
