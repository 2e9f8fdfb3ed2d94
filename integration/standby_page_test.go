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
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// standbyPage is docs/standby.md, with directories in place of its buckets.
type standbyPage struct {
	t    *testing.T
	text string
}

// block returns the code block that starts with prefix.
func (p standbyPage) block(prefix string) string {
	p.t.Helper()
	m := regexp.MustCompile("(?s)```\n(" + regexp.QuoteMeta(prefix) + ".*?)```").FindStringSubmatch(p.text)
	if m == nil {
		p.t.Fatalf("the page has no block that begins with %q", prefix)
	}
	return m[1]
}

// run runs a block of commands, with replacements.
func (p standbyPage) run(prefix string, replacements ...string) string {
	p.t.Helper()
	cmd := exec.Command("bash", "-euo", "pipefail", "-c", strings.NewReplacer(replacements...).Replace(p.block(prefix)))
	cmd.Dir, cmd.Env = p.t.TempDir(), append(os.Environ(), "PATH="+filepath.Dir(larderProgram)+string(os.PathListSeparator)+os.Getenv("PATH"))
	out, err := cmd.CombinedOutput()
	if err != nil {
		p.t.Fatalf("%s: %v: %s", cmd, err, out)
	}
	return string(out)
}

// wantOutput checks that out matches the page's block that starts with prefix, except for IDs and times. It returns the timestamp in out.
func (p standbyPage) wantOutput(prefix, out string) string {
	p.t.Helper()
	pattern := regexp.QuoteMeta(p.block(prefix))
	pattern = regexp.MustCompile(`2026-\S+ \S+`).ReplaceAllLiteralString(pattern, `(\S+ \S+)`)
	m := regexp.MustCompile(strings.NewReplacer("63a8f1ee", `\w{8}`, "4s ago", `\S+ ago`, "entry 5120", `entry \d+`).Replace(pattern)).FindStringSubmatch(out)
	if m == nil {
		p.t.Fatalf("the command printed\n%swant the page's\n%s", out, p.block(prefix))
	}
	return m[1]
}

// awaitCatchUp waits until larder cluster status on a standby shows a timestamp later than the call.
func (p standbyPage) awaitCatchUp(n *nodes.Server) {
	p.t.Helper()
	p.awaitCatchUpAt(n.Addr())
}

func (p standbyPage) awaitCatchUpAt(addr string) {
	p.t.Helper()
	now := time.Now()
	eventually(p.t, "the standby catches up", func() bool {
		out := p.run("larder cluster status", "status", "status --addr "+addr)
		if !strings.Contains(out, "standby of") { // no shard has a leader yet
			return false
		}
		timestamp, err := backup.ParseMoment(p.wantOutput("standby of", out))
		return err == nil && timestamp.After(now)
	})
}

// Uses the configuration and commands of docs/standby.md. A standby takes over from a killed cluster, recovers a key that it missed, and is
// then followed by the old region.
func TestStandbyPage(t *testing.T) {
	long.Test(t, "starts three clusters, and waits for their backups and restore points")
	text, err := os.ReadFile(filepath.Join("..", "docs", "standby.md"))
	if err != nil {
		t.Fatal(err)
	}
	first, second := t.TempDir(), t.TempDir()
	p := standbyPage{t, strings.NewReplacer("s3://bucket/larder?region=eu-central-1", first, "s3://other-bucket/larder?region=eu-west-1", second).Replace(string(text))}
	bootstrap := func(directives ...string) []*nodes.Server {
		members := newBootstrapMembers(t, 3, append(directives, "--backup-log-interval", "1")...)
		startTogether(members)
		awaitSettled(t, members[0], 3)
		return members
	}
	awaitBackup := func(n *nodes.Server, since time.Time) {
		eventually(t, "a backup is complete", func() bool {
			b := clusterStatus(t, n).Backups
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
	mustSet(t, old[0], "kept", "1")
	p.awaitCatchUp(standby[0])

	// Stop archiving the log, so that no complete restore point contains the next write.
	setLogInterval := func(seconds string) {
		eventually(t, "the interval is set", func() bool {
			return newClient(t, old[0]).ConfigSet(t.Context(), "backup-log-interval", seconds).Err() == nil
		})
	}
	setLogInterval("0")
	eventually(t, "a write is accepted", func() bool { return newClient(t, old[0]).HSet(t.Context(), "cart:17", "apples", 3).Err() == nil })
	for _, n := range old {
		n.Kill()
	}
	start = time.Now()
	timestamp := p.wantOutput("the cluster accepts writes", p.run("larder cluster promote", "promote", "promote --addr "+standby[0].Addr()))
	wantValue(t, standby[0], "kept", "1")
	wantValue(t, standby[0], "cart:17", "")
	mustSet(t, standby[0], "after", "1")

	startTogether(old)
	setLogInterval("1") // CONFIG SET has survived the restart
	var listed string
	eventually(t, "the old cluster archives the rest of its log", func() bool {
		listed = p.run("larder backup diff", "2026-12-23 08:36:59.893", timestamp)
		return !strings.HasPrefix(listed, "the stored log has no writes")
	})
	if p.wantOutput("2026-", listed); strings.Count(listed, "\n") != 2 {
		t.Errorf("the diff is\n%s\nwant two lines", listed)
	}
	p.run("larder export", "10.0.0.1:6379", old[0].Addr(), "127.0.0.1:6379", standby[0].Addr())

	for _, n := range old {
		n.Kill()
	}
	awaitBackup(standby[0], start)
	back := bootstrap("--follow-from", second)
	p.awaitCatchUp(back[0])
	keys, err := newClient(t, back[0]).Keys(t.Context(), "*").Result()
	if slices.Sort(keys); fmt.Sprint(keys) != "[after cart:17 kept]" {
		t.Errorf("the old region has the keys %v (%v), want [after cart:17 kept]", keys, err)
	}
}
