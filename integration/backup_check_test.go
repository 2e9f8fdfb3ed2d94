package integration

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/long"
)

// Each case damages a copy of one backup location, in a way that fails some restore or makes it lose writes.
func TestBackupCheckFindsDamageOutsideTheBackups(t *testing.T) {
	long.Test(t, "waits for several uploads of the log")
	t.Parallel()
	location := filepath.Join(t.TempDir(), "backups")
	s := newMember(t, nil, "--backup-to", location, "--backup-log-interval", "1")
	s.Start()
	find := func(dir, pattern string) []string {
		names, _ := filepath.Glob(filepath.Join(dir, "*", pattern)) // the patterns are valid
		return names
	}
	var chunks []string // the one that holds each named restore point
	for _, name := range []string{"first", "second", "third"} {
		if name != "third" {
			mustRunLarder(t, "backup", "now", "--addr", s.Addr(), "--to", location)
		}
		mustSet(t, s, "key", name)
		mustRunLarder(t, "backup", "mark", name, "--addr", s.Addr())
		var point backup.RestorePoint
		text, err := os.ReadFile(find(location, "marks/*-"+name+".json")[0])
		if err := errors.Join(err, json.NewDecoder(bytes.NewReader(text)).Decode(&point)); err != nil {
			t.Fatal(err)
		}
		upToMark := slices.DeleteFunc(find(location, "log/shard-1/*.log"), func(chunk string) bool {
			return filepath.Base(chunk) > fmt.Sprintf("%020d", point.Shards[1].Index+1)
		})
		chunks = append(chunks, "log/shard-1/"+filepath.Base(slices.Max(upToMark)))
	}
	points := len(find(location, "standby/*.json"))
	eventually(t, "two more complete restore points are stored", func() bool {
		mustSet(t, s, "key", "last")
		return len(find(location, "standby/*.json")) >= points+2
	})
	s.Kill()

	change := func(pattern string, pick func([]string) string, edit func([]byte)) func(dir string) error {
		return func(dir string) error {
			name := pick(find(dir, pattern))
			content, err := os.ReadFile(name)
			if err != nil {
				return err
			}
			edit(content)
			return os.WriteFile(name, content, 0o644)
		}
	}
	oldest, newest := slices.Min[[]string], slices.Max[[]string]
	flip := func(content []byte) { content[20] ^= 1 }
	spoilUsers := func(content []byte) {
		copy(content[bytes.Index(content, []byte(`"users":"`))+len(`"users":"`):], "AAAA")
	}
	removeLogFrom := func(chunk string) func(dir string) error {
		return func(dir string) (err error) {
			for _, name := range find(dir, "log/shard-1/*.log") {
				if err == nil && filepath.Base(name) >= filepath.Base(chunk) {
					err = os.Remove(name)
				}
			}
			return err
		}
	}
	for name, c := range map[string]struct {
		damage func(dir string) error
		read   bool
		want   string // in the error; "" for none
	}{
		"none":                    {func(string) error { return nil }, true, ""},
		"log between the backups": {change(chunks[0], oldest, flip), true, filepath.Base(chunks[0])},
		"log after the backups":   {change(chunks[1], oldest, flip), true, filepath.Base(chunks[1])},
		"end of the log":          {removeLogFrom(chunks[2]), false, "a part of it is missing"},
		"log up to a named point": {removeLogFrom(chunks[2]), true, "-third: "},
		"named point":             {change("marks/*.json", oldest, flip), true, "-first.json"},
		"users of a named point":  {change("marks/*.json", oldest, spoilUsers), true, "cannot be decompressed"},
		"oldest complete point":   {change("standby/*.json", oldest, flip), true, "standby/"},
		"newest complete point":   {change("standby/*.json", newest, flip), false, "standby/"},
		"newest users":            {change("standby/*.json", newest, spoilUsers), false, "cannot be decompressed"},
	} {
		dir := filepath.Join(t.TempDir(), "copy")
		if err := os.CopyFS(dir, os.DirFS(location)); err != nil {
			t.Fatal(err)
		}
		if err := c.damage(dir); err != nil {
			t.Fatal(err)
		}
		args := []string{"backup", "check", "--from", dir}
		if c.read {
			args = append(args, "--read")
		}
		if out, err := runTool(larderProgram, args...); (err != nil) != (c.want != "") || !strings.Contains(out, c.want) {
			t.Errorf("%s: got %v and\n%s\nwant the error %q", name, err, out, c.want)
		}
	}
}
