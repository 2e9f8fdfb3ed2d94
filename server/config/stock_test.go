package config

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/internal/test/redistest"
)

var (
	redisReleases  = []string{"2.6", "2.8", "3.0", "3.2", "4.0", "5.0", "6.0", "6.2", "7.0", "7.2", "7.4", "8.0", "8.2", "8.8"}
	valkeyReleases = []string{"7.2", "8", "9"}
)

// stockFile is what a release's own configuration file sets. column is 0 for Redis and 1 for Valkey.
func stockFile(t *testing.T, column int, releases []string, release string) string {
	t.Helper()
	at := func(name string) int {
		i := slices.Index(releases, name)
		if i < 0 {
			t.Fatalf("testdata/stock.txt names the release %q", name)
		}
		return i
	}
	var b strings.Builder
	for line := range strings.Lines(readFile(t, "testdata/stock.txt")) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		spans := strings.Fields(line)[:2]
		span := spans[column]
		if span == "-" {
			continue
		}
		from, to, open := strings.Cut(span, "-")
		switch {
		case !open:
			to = from
		case to == "":
			to = releases[len(releases)-1]
		}
		if n := at(release); at(from) <= n && n <= at(to) {
			rest := strings.TrimSpace(strings.TrimPrefix(line, spans[0]))
			b.WriteString(strings.TrimSpace(strings.TrimPrefix(rest, spans[1])) + "\n")
		}
	}
	return b.String()
}

// TestStockFiles: the files that come with Redis and Valkey load, and the one warning is about appendonly no.
func TestStockFiles(t *testing.T) {
	for column, releases := range [][]string{redisReleases, valkeyReleases} {
		for _, release := range releases {
			text := stockFile(t, column, releases, release)
			c, warnings, err := Load(Options{Args: []string{writeFile(t, t.TempDir(), "redis.conf", text)}, Memory: testMemory})
			if err != nil {
				t.Errorf("%s %s: %v", []string{"Redis", "Valkey"}[column], release, err)
				continue
			}
			if len(warnings) != 1 || warnings[0].Name != "appendonly" {
				t.Errorf("%s %s: %v", []string{"Redis", "Valkey"}[column], release, warnings)
			}
			if v := c.Load(); v.Port != 6379 || v.Databases != 16 || v.AppendFsync != FsyncAlways || v.SlowlogMaxLen != 128 {
				t.Errorf("%s %s: %+v", []string{"Redis", "Valkey"}[column], release, v)
			}
		}
	}
}

// TestStockFilesMatchRedis: redis-server 7.0 takes the files of the releases before it to mean the same.
func TestStockFilesMatchRedis(t *testing.T) {
	for _, release := range redisReleases[:slices.Index(redisReleases, "7.0")+1] {
		t.Run(release, func(t *testing.T) {
			dir := t.TempDir()
			text := stockFile(t, 0, redisReleases, release)
			text += "port 0\nsave \"\"\nlogfile \"\"\npidfile \"\"\ndir " + dir + "\nunixsocket " + filepath.Join(dir, "s") + "\n"
			file := writeFile(t, dir, "redis.conf", text)
			client := clientOf(t, redistest.StartWithArgs(t, filepath.Join(dir, "s"), file))
			sameAsRedis(t, client, load(t, file), "appendfsync", "appendonly", "bind", "io-threads", "maxmemory")
		})
	}
}

// sameAsRedis compares all directives that both have, but for some.
func sameAsRedis(t *testing.T, client *redis.Client, c *Config, but ...string) {
	t.Helper()
	theirs, err := client.ConfigGet(context.Background(), "*").Result()
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range c.Get("*") {
		if want, ok := theirs[p.Name]; ok && p.Value != want && !slices.Contains(but, p.Name) {
			t.Errorf("%s is %q, redis-server has %q", p.Name, p.Value, want)
		}
	}
}

// TestDefaultUser: CONFIG REWRITE of redis-server adds a line for the default user, which says what requirepass does.
func TestDefaultUser(t *testing.T) {
	const foo = "#2c26b46b68ffc68ff99b453c1d30413413422d706483bfa0f98a5e886266e7ae" // what it writes for the password foo
	for text, kept := range map[string]string{
		"user default on nopass ~* &* +@all\n":                                   "",
		"user default on nopass sanitize-payload ~* &* +@all\n":                  "",
		"requirepass foo\nuser default on " + foo + " ~* &* +@all\n":             "",
		"user default on " + foo + " ~* &* +@all\nrequirepass foo\n":             "",
		"user default on " + foo + " ~* &* +@all\n":                              "default",
		"requirepass bar\nuser default on " + foo + " ~* &* +@all\n":             "default",
		"requirepass foo\nuser default on nopass ~* &* +@all\n":                  "default",
		"user default on nopass ~* &* +@all -debug\n":                            "default",
		"user default off nopass ~* &* +@all\n":                                  "default",
		"user default on nopass ~a* &* +@all\n":                                  "default",
		"user other on nopass ~* &* +@all\nuser default on nopass ~* &* +@all\n": "other",
		"user default\n":               "default",
		"user a\nuser b ~x\n":          "a b",
		"user\n":                       "wrong",
		"user a on\nuser a off\n":      "wrong",
		"user a on\naclfile a.acl\n":   "wrong",
		"user default\naclfile \"\"\n": "default",
	} {
		c, _, err := Load(Options{Args: []string{"-"}, Stdin: strings.NewReader(text), Memory: testMemory})
		got := "wrong"
		if err == nil {
			var names []string
			for _, u := range c.Load().Users {
				names = append(names, u.Name)
			}
			got = strings.Join(names, " ")
		}
		if got != kept {
			t.Errorf("%s%q, want %q: %v", text, got, kept, err)
		}
	}
	file := writeFile(t, t.TempDir(), "a.conf", "requirepass foo\nhz 20\nuser default on "+foo+" ~* &* +@all\n")
	c := load(t, file)
	if err := c.Rewrite(); err != nil {
		t.Fatal(err)
	}
	if err := c.Set([]Pair{{"requirepass", "bar"}}, true); err != nil {
		t.Fatal(err)
	}
	if err := c.Rewrite(); err != nil {
		t.Fatal(err)
	}
	if got := readFile(t, file); got != "requirepass bar\nhz 20\n" {
		t.Errorf("rewritten with another password: %s", got)
	}
}
