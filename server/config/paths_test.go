package config

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestDirOfAFileMustExist(t *testing.T) {
	present := t.TempDir()
	missing := filepath.Join(present, "volume", "data")
	included := writeFile(t, present, "included.conf", "dir "+missing+"\n")
	for _, c := range []struct {
		text, args, variable string
		isRefused            bool
	}{
		{text: "dir " + present},
		{text: "dir " + missing, isRefused: true},
		{text: "include " + included, isRefused: true},
		{text: "dir " + missing, args: "--dir " + missing},
		{variable: "LARDER_CONF_DIR=" + missing},
		{text: "dir " + missing + "\ncluster-join 127.0.0.1:7001"},
		{text: "dir " + missing + "\ncluster-join 127.0.0.1:7001\ncluster-expect 3", isRefused: true},
		{text: "dir " + missing + "\ncluster-join 127.0.0.1:7001\nrestore-from /backups", isRefused: true},
	} {
		args := append([]string{writeFile(t, t.TempDir(), "a.conf", c.text)}, strings.Fields(c.args)...)
		loaded, _, err := Load(Options{Args: args, Environ: []string{c.variable}, Memory: testMemory})
		if err != nil {
			t.Fatal(err)
		}
		if err := loaded.CheckDir(); (err != nil) != c.isRefused || err != nil && !strings.Contains(err.Error(), "mkdir -p "+missing) {
			t.Errorf("%+v: got the error %v", c, err)
		}
	}
}

func TestNamesOfRedisFilesHaveAnEffect(t *testing.T) {
	args := strings.Fields("--dbfilename a --appendfilename b --appenddirname c --aof-load-truncated no --cluster-config-file d")
	c, warnings, err := Load(Options{Args: args, Memory: testMemory})
	if err != nil || len(warnings) > 0 {
		t.Fatalf("got the error %v and the warnings %v, want neither", err, warnings)
	}
	if got, want := c.Load().RedisFiles, (RedisFiles{RDB: "a", AOF: "b", AOFDir: "c", ClusterConfig: "d"}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
