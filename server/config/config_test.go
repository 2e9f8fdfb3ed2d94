package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"pgregory.net/rapid"
)

const testMemory = 10 << 30

func load(t testing.TB, args ...string) *Config {
	t.Helper()
	c, _, err := Load(Options{Version: "1", Args: args, Memory: testMemory})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func writeFile(t testing.TB, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(text), 0o640); err != nil {
		t.Fatal(err)
	}
	return path
}

func get(c *Config, name string) string {
	if pairs := c.Get(name); len(pairs) == 1 {
		return pairs[0].Value
	}
	return "?"
}

func TestDefaults(t *testing.T) {
	v := load(t).Load()
	if v.Port != 6379 || v.AppendFsync != FsyncAlways || !v.Overflow || v.Databases != 16 || !v.AppendOnly {
		t.Errorf("%+v", v)
	}
	if want := (MemorySize{testMemory / 100 * 60, 60}); v.MaxMemory != want {
		t.Errorf("maxmemory %+v, want %+v", v.MaxMemory, want)
	}
	if v.TCPKeepAlive != 300*time.Second || v.ProtoMaxBulkLen != 512<<20 || !filepath.IsAbs(v.Dir) {
		t.Errorf("%+v", v)
	}
	if want := (OutputLimit{32 << 20, 8 << 20, 60}); v.OutputLimits[ClassPubSub] != want {
		t.Errorf("pubsub %+v", v.OutputLimits[ClassPubSub])
	}
}

func TestUnknownMemory(t *testing.T) {
	if _, _, err := Load(Options{Memory: -1}); err == nil || !strings.Contains(err.Error(), "set maxmemory") {
		t.Error(err)
	}
	c, _, err := Load(Options{Memory: -1, Args: []string{"--maxmemory", "1gb"}})
	if err != nil || c.Load().MaxMemory.Bytes != 1<<30 {
		t.Error(err)
	}
}

func TestCommandLine(t *testing.T) {
	file := writeFile(t, t.TempDir(), "a.conf", "port 1\nhz 20\nsave 5 5\n")
	for _, test := range []struct {
		args  []string
		stdin string
		want  string // port, hz, save, requirepass
	}{
		{[]string{}, "", "6379 10 [3600 1 300 100 60 10000] []"},
		{[]string{file}, "", "1 20 [5 5] []"},
		{[]string{file, "--port", "7000", "--save", ""}, "", "7000 20 [] []"},
		{[]string{"--save", "--port", "7000"}, "", "7000 10 [] []"},
		{[]string{"--port 7000", "--save"}, "", "7000 10 [] []"},
		{[]string{"--save", "60", "1", "--hz", "11"}, "", "6379 11 [60 1] []"},
		{[]string{"--save", "60 1 30 2"}, "", "6379 10 [60 1 30 2] []"},
		{[]string{file, "--save", "7 7"}, "", "1 20 [5 5 7 7] []"},
		{[]string{"--requirepass", "--port"}, "", "6379 10 [3600 1 300 100 60 10000] [--port]"},
		{[]string{"--requirepass", "a \"b\"\n'", "--PORT", "5"}, "", "5 10 [3600 1 300 100 60 10000] [a \"b\"\n']"},
		{[]string{"-"}, "port 9\nsave ''", "9 10 [] []"},
		{[]string{file, "--hz", "30", "-"}, "port 9\nhz 40", "9 30 [5 5] []"},
		{[]string{file, "-", "--hz", "30"}, "port 9\nhz 40", "9 30 [5 5] []"},
	} {
		c, _, err := Load(Options{Args: test.args, Stdin: strings.NewReader(test.stdin), Memory: testMemory})
		if err != nil {
			t.Errorf("%q: %v", test.args, err)
			continue
		}
		got := fmt.Sprintf("%s %s [%s] [%s]", get(c, "port"), get(c, "hz"), get(c, "save"), get(c, "requirepass"))
		if got != test.want {
			t.Errorf("%q: %q, want %q", test.args, got, test.want)
		}
	}
}

func TestAllFaultsAtOnce(t *testing.T) {
	dir := t.TempDir()
	inner := writeFile(t, dir, "inner.conf", "\nhz x\n")
	file := writeFile(t, dir, "a.conf", "port x\ninclude "+inner+"\nrequirepass secret word\nrequirepass \"secret\n"+
		"loadmodule a.so\nreplicaof h 1\ncluster-join here\ninclude "+dir+"/none.conf\ntls-auth-clients-user SAN\nmin-replicas-to-write 1\n")
	_, _, err := Load(Options{Version: "1.2", Args: []string{file, "--foo", "bar"}, Memory: testMemory})
	want := `*** FATAL CONFIG FILE ERROR (Larder 1.2) ***
Reading the configuration file, at line 1
>>> 'port x'
argument couldn't be parsed into an integer
Reading the configuration file DIR/inner.conf, at line 2
>>> 'hz x'
argument couldn't be parsed into an integer
Reading the configuration file, at line 3
>>> 'requirepass (hidden)'
wrong number of arguments
Reading the configuration file, at line 4
>>> 'requirepass (hidden)'
Unbalanced quotes in configuration line
Reading the configuration file, at line 5
>>> 'loadmodule a.so'
Larder loads no modules, and only those for JSON, Bloom filters and search are built in: remove the line if no application uses this module
Reading the configuration file, at line 6
>>> 'replicaof h 1'
replicaof is not supported at startup: send REPLICAOF once the server is running
Reading the configuration file, at line 7
>>> 'cluster-join here'
must be HOST:PORT
Reading the configuration file, at line 8
>>> 'include DIR/none.conf'
can't open config file 'DIR/none.conf': no such file or directory
Reading the configuration file, at line 9
>>> 'tls-auth-clients-user SAN'
argument(s) must be one of the following: CN, URI, off
Reading the configuration file, at line 10
>>> 'min-replicas-to-write 1'
Larder uses Raft instead of Redis replication: the value must be 0
Reading the command line
>>> 'foo "bar"'
Bad directive or wrong number of arguments
`
	if err == nil || strings.ReplaceAll(err.Error(), dir, "DIR") != want {
		t.Errorf("%v\nwant\n%s", err, want)
	}
}

func TestAnnouncedHostHasNoSeparators(t *testing.T) {
	for host, good := range map[string]bool{"larder-1.example": true, "fe80::1%eth0": true, "a,b": false, `"a b"`: false, `"a\nb"`: false} {
		file := writeFile(t, t.TempDir(), "a.conf", "cluster-announce-ip "+host+"\n")
		if _, _, err := Load(Options{Args: []string{file}, Memory: testMemory}); (err == nil) != good {
			t.Errorf("%s: %v", host, err)
		}
	}
}

func TestInclude(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, dir, "1.inc", "hz 11\nport 1\n")
	writeFile(t, dir, "2.inc", "hz 12\n")
	c := load(t, writeFile(t, dir, "a.conf", "port 5\ninclude "+dir+"/*.inc\ninclude "+dir+"/none*\ntimeout 3\n"))
	if v := c.Load(); v.HZ != 12 || v.Port != 1 || v.Timeout != 3*time.Second {
		t.Errorf("%+v", v)
	}
	self := filepath.Join(dir, "self.conf")
	writeFile(t, dir, "self.conf", "include "+self+"\ninclude "+self+"\n")
	_, _, err := Load(Options{Args: []string{self}, Memory: testMemory})
	if err == nil || strings.Count(err.Error(), "nested more than 16 levels deep") != 1 {
		t.Error(err)
	}
	many := writeFile(t, dir, "many.conf", strings.Repeat("include "+dir+"/1.inc\n", 300))
	_, _, err = Load(Options{Args: []string{many}, Memory: testMemory})
	if err == nil || strings.Count(err.Error(), "more than 256 files") != 1 {
		t.Error(err)
	}
}

// TestRelativePaths: a relative path begins where dir has led so far, and is looked for where the server was started after that.
func TestRelativePaths(t *testing.T) {
	start := t.TempDir()
	t.Chdir(start)
	for _, folder := range []string{"a/b", "old", "a[1]"} {
		if err := os.MkdirAll(folder, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	writeFile(t, start, "first.inc", "hz 11\n")
	writeFile(t, start, "a/second.inc", "timeout 12\n")
	writeFile(t, start, "a/b/cert.pem", "")
	writeFile(t, start, "key.pem", "")
	writeFile(t, start, "a[1]/one.inc", "port 1\n")
	for _, test := range []struct{ text, dir, more string }{
		{"", "", "6379 10 0"},
		{"include first.inc\ndir a\ninclude second.inc\ninclude sec*\n", "a", "6379 11 12"},
		{"dir a\ndir b\ninclude first.inc\n", "a/b", "6379 11 0"},
		{"dir a\ndir old\ninclude f*.inc\n", "old", "6379 11 0"},
		{"dir a\ndir new\n", "a/new", "6379 10 0"},
		{"dir a[1]\ninclude *.inc\n", "a[1]", "1 10 0"},
		{"dir " + start + "/a/b/..\n", "a", "6379 10 0"},
	} {
		v := load(t, writeFile(t, start, "c.conf", test.text)).Load()
		more := fmt.Sprintf("%d %d %d", v.Port, v.HZ, int(v.Timeout.Seconds()))
		if v.Dir != filepath.Join(start, test.dir) || more != test.more {
			t.Errorf("%q: %s, %s", test.text, v.Dir, more)
		}
	}
	file := writeFile(t, start, "c.conf", "tls-cert-file cert.pem\ntls-key-file key.pem\ntls-ca-cert-file none.pem\ndir a/b\ninclude first.inc\n")
	c := load(t, file)
	if got := c.Load().TLS; got.CertFile != "cert.pem" || got.KeyFile != start+"/key.pem" || got.CACertFile != "none.pem" {
		t.Errorf("%+v", got)
	}
	t.Chdir("a/b") // as the server does
	before := readFile(t, file)
	if err := c.Rewrite(); err != nil || readFile(t, file) != before {
		t.Errorf("%v: %s", err, readFile(t, file))
	}
}

func TestDebianFile(t *testing.T) {
	const file = "/etc/redis/redis.conf"
	if _, err := os.Stat(file); err != nil {
		t.Skip("no stock redis.conf here: ", err)
	}
	c, warnings, err := Load(Options{Args: []string{file}, Memory: testMemory})
	if err != nil {
		t.Fatal(err)
	}
	var about []string
	for _, w := range warnings {
		about = append(about, w.Name)
	}
	if want := []string{"appendonly"}; !slices.Equal(about, want) {
		t.Errorf("warnings about %q, want %q", about, want)
	}
	v := c.Load()
	if !v.Daemonize || v.AppendFsync != FsyncAlways || v.Dir != "/var/lib/redis" ||
		!slices.Equal(v.Bind, []string{"127.0.0.1", "-::1"}) {
		t.Errorf("%+v", v)
	}
}

func TestWarnings(t *testing.T) {
	_, warnings, err := Load(Options{Memory: testMemory, Stdin: strings.NewReader(
		"rdbcompression yes\nactivedefrag yes\nlist-max-ziplist-size 3\nmaxmemory-policy allkeys-lru\ncrash-log-enabled no\n"), Args: []string{"-"}})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, w := range warnings {
		got = append(got, w.String())
	}
	want := []string{
		"standard input, line 2: activedefrag: no effect: Larder compacts its memory automatically",
		"standard input, line 3: list-max-listpack-size: no effect: Larder's encoding thresholds are fixed",
		"standard input, line 5: crash-log-enabled: no effect: Larder leaves this to the service manager and the operating system",
		"configuration file: maxmemory-policy: evicts keys only when the disk is nearly full: with overflow yes, data that exceeds maxmemory stays on disk; set maxdisk, or overflow no, to evict earlier",
	}
	if !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}

func TestSetIsAllOrNothing(t *testing.T) {
	c := load(t)
	before := c.Load()
	var calls []string
	hook := func(name string, fail func(*Values) error) Hook {
		return func(old, next *Values) error {
			calls = append(calls, fmt.Sprintf("%s %d->%d", name, old.HZ, next.HZ))
			return fail(next)
		}
	}
	fine := func(*Values) error { return nil }
	c.OnChange(hook("first", fine), "hz", "timeout")
	c.OnChange(hook("other", fine), "loglevel")
	c.OnChange(hook("second", func(v *Values) error {
		if v.HZ == 13 {
			return errors.New("no thirteen")
		}
		return nil
	}), "hz")
	var told []int
	c.OnSet(func(v *Values) { told = append(told, v.HZ) }, "timeout")
	if err := c.Set([]Pair{{"timeout", "5"}, {"hz", "13"}}, true); err == nil ||
		err.Error() != "ERR CONFIG SET failed (possibly related to argument 'hz') - no thirteen" {
		t.Error(err)
	}
	if c.Load() != before {
		t.Error("a failed Set has changed the values")
	}
	if err := c.Set([]Pair{{"timeout", "5"}, {"hz", "14"}, {"activedefrag", "yes"}}, true); err != nil {
		t.Error(err)
	}
	if err := c.Set([]Pair{{"timeout", "5"}, {"hz", "14"}}, true); err != nil {
		t.Error(err)
	}
	if !slices.Equal(told, []int{14, 14}) {
		t.Errorf("of what was set, %d was told", told)
	}
	want := []string{"first 10->13", "second 10->13", "first 13->10", "first 10->14", "second 10->14"}
	if !slices.Equal(calls, want) {
		t.Errorf("%q, want %q", calls, want)
	}
	if get(c, "activedefrag") != "yes" || before.inert["activedefrag"] != "no" || before.Timeout != 0 {
		t.Error("old values have changed")
	}
}

func TestSetOwnDirectives(t *testing.T) {
	c := load(t)
	for _, test := range []struct{ name, value, want string }{
		{"maxmemory", "50%", ""},
		{"maxmemory", "0%", "percentage argument must be between 1 and 100"},
		{"maxmemory", "101%", "percentage argument must be between 1 and 100"},
		{"maxmemory", "18446744073709551615", "argument must be between 0 and 9223372036854775807 inclusive"},
		{"maxmemory", "9223372036854775807gb", "argument must be between 0 and 9223372036854775807 inclusive"},
		{"port", "1", "can't set immutable config"},
		{"dir", "/tmp", "can't set immutable config"},
		{"appendonly", "no", ""},
		{"appendonly", "yes", ""},
		{"overflow", "no", ""},
		{"maxdisk", "10gb", ""},
		{"checkpoint-interval", "-1", "argument must be between 0 and 2147483647 inclusive"},
		{"checkpoint-log-bytes", "1k", "argument must be between 1048576 and 9223372036854775807 inclusive"},
		{"tls-protocols", "SSLv3", "Invalid tls-protocols specified. Use a combination of TLSv1, TLSv1.1, TLSv1.2 and TLSv1.3"},
		{"min-replicas-to-write", "1", "Larder uses Raft instead of Redis replication: the value must be 0"},
	} {
		err, want := c.Set([]Pair{{test.name, test.value}}, true), ""
		if test.want != "" {
			want = "ERR CONFIG SET failed (possibly related to argument '" + test.name + "') - " + test.want
		}
		if got := fmt.Sprint(err); want == "" && err != nil || want != "" && got != want {
			t.Errorf("%s %s: %v, want %q", test.name, test.value, err, want)
		}
	}
	if want := int64(testMemory / 100 * 50); c.Load().MaxMemory != (MemorySize{want, 50}) {
		t.Errorf("%+v", c.Load().MaxMemory)
	}
}

func TestProtected(t *testing.T) {
	set := []Pair{{"dbfilename", "x"}}
	for mode, want := range map[string][2]bool{"no": {false, false}, "local": {false, true}, "yes": {true, true}} {
		c := load(t, "--enable-protected-configs", mode)
		if remote, local := c.Set(set, false) == nil, c.Set(set, true) == nil; remote != want[0] || local != want[1] {
			t.Errorf("%s: remote %v, local %v", mode, remote, local)
		}
	}
}

func TestReadersNeedNoLock(t *testing.T) {
	c := load(t)
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() {
			for range 200 {
				if v := c.Load(); v.SlowlogMaxLen != 128 && v.SlowlogMaxLen != v.SlowlogLogSlowerThan {
					t.Error("half a change is seen")
				}
				c.Get("*")
			}
		})
		wg.Go(func() {
			for i := range 50 {
				n := fmt.Sprint(i + 1000)
				if err := c.Set([]Pair{{"slowlog-max-len", n}, {"slowlog-log-slower-than", n}, {"masteruser", n}}, true); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
}

func TestSplitArgs(t *testing.T) {
	for line, want := range map[string][]string{
		"":                        nil,
		" \t\r\n":                 nil,
		"a  b\tc\r\n":             {"a", "b", "c"},
		`a "b c" 'd e' ""`:        {"a", "b c", "d e", ""},
		`"\x41\n\r\t\b\a\\\"\q"`:  {"A\n\r\t\b\a\\\"q"},
		`'\'\n' "\x4"`:            {`'\n`, "x4"},
		`pre"quoted" pre'quoted'`: {"prequoted", "prequoted"},
	} {
		if got, err := SplitArgs(line); err != nil || !slices.Equal(got, want) {
			t.Errorf("%q: %q, %v, want %q", line, got, err, want)
		}
	}
	for _, line := range []string{`"`, `'`, `"a"b`, `'a'b`, `"a\"`, `'a\'`, `a "b`} {
		if got, err := SplitArgs(line); err == nil {
			t.Errorf("%q: %q", line, got)
		}
	}
}

func TestQuoteRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		words := rapid.SliceOf(rapid.OneOf(rapid.String(), rapid.StringMatching(`["'\\x0-9 #]*`))).Draw(t, "words")
		for i := range words {
			words[i] += string(rapid.SliceOfN(rapid.Byte(), 0, 3).Draw(t, "bytes"))
		}
		line := quoteWords(words)
		if got, err := SplitArgs(line); err != nil || !slices.Equal(got, words) {
			t.Fatalf("%q -> %s -> %q, %v", words, line, got, err)
		}
		if strings.ContainsAny(line, "\n\r\x00") || strings.HasPrefix(line, "#") {
			t.Fatalf("%q", line)
		}
	})
}

func TestMachineMemory(t *testing.T) {
	meminfo := "MemTotal:        1024 kB\nMemFree:  5 kB\n"
	file := func(s string) *fstest.MapFile { return &fstest.MapFile{Data: []byte(s)} }
	for name, test := range map[string]struct {
		files fstest.MapFS
		want  int64
	}{
		"machine": {fstest.MapFS{}, 1 << 20},
		"v2": {fstest.MapFS{"proc/self/cgroup": file("0::/a/b\n"),
			"sys/fs/cgroup/a/b/memory.max": file("max\n"), "sys/fs/cgroup/a/memory.max": file("4096\n")}, 4096},
		"v2 high":      {fstest.MapFS{"proc/self/cgroup": file("0::/a\n"), "sys/fs/cgroup/a/memory.max": file("8192\n"), "sys/fs/cgroup/a/memory.high": file("4096\n")}, 4096},
		"v2 container": {fstest.MapFS{"proc/self/cgroup": file("0::/\n"), "sys/fs/cgroup/memory.max": file("8192\n")}, 8192},
		"v2 hidden":    {fstest.MapFS{"proc/self/cgroup": file("0::/../x\n"), "sys/fs/cgroup/memory.max": file("8192\n")}, 8192},
		"v1": {fstest.MapFS{"proc/self/cgroup": file("5:cpu:/c\n4:hugetlb,memory:/a\n0::/\n"),
			"sys/fs/cgroup/memory/a/memory.limit_in_bytes": file("12288\n"),
			"sys/fs/cgroup/memory/memory.limit_in_bytes":   file("9223372036854771712\n")}, 12288},
		"more than there is": {fstest.MapFS{"proc/self/cgroup": file("0::/\n"), "sys/fs/cgroup/memory.max": file("99999999999\n")}, 1 << 20},
		"data size":          {fstest.MapFS{"proc/self/limits": file("Limit     Soft Limit   Hard Limit   Units\nMax data size    unlimited    unlimited    bytes\n")}, 1 << 20},
		"rubbish":            {fstest.MapFS{"proc/self/cgroup": file("::\nx\n0::/\n"), "sys/fs/cgroup/memory.max": file("-3x")}, 1 << 20},
	} {
		test.files["proc/meminfo"] = file(meminfo)
		if got, err := MachineMemory(test.files); err != nil || got != test.want {
			t.Errorf("%s: %d, %v, want %d", name, got, err, test.want)
		}
	}
	large := "MemTotal: 4194304 kB\nCommitLimit: 2097152 kB\nCommitted_AS: 1048576 kB\n"
	for name, test := range map[string]struct {
		files fstest.MapFS
		want  int64
	}{
		"unbounded":           {fstest.MapFS{"proc/sys/vm/overcommit_memory": file("0\n")}, 4 << 30},
		"what others leave":   {fstest.MapFS{"proc/sys/vm/overcommit_memory": file("2\n")}, 384 << 20},
		"ulimit -d":           {fstest.MapFS{"proc/self/limits": file("Max data size  536870912  unlimited  bytes\n")}, 128 << 20},
		"ulimit -d, very low": {fstest.MapFS{"proc/self/limits": file("Max data size  1000  unlimited  bytes\n")}, minWritableMemory},
	} {
		test.files["proc/meminfo"] = file(large)
		if got, err := MachineMemory(test.files); err != nil || got != test.want {
			t.Errorf("%s: %d, %v, want %d", name, got, err, test.want)
		}
	}
	for _, bad := range []string{"", "MemTotal: x kB\n", "MemTotal: 1\n", "MemTotal: 99999999999999999999 kB\n"} {
		if n, err := MachineMemory(fstest.MapFS{"proc/meminfo": file(bad)}); err == nil {
			t.Errorf("%q: %d", bad, n)
		}
	}
}
