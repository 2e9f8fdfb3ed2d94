package transfer

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/lardertest"
)

func TestUnknownOptionIsUnsupportedData(t *testing.T) {
	stream := log("SET a 1 LATER", "XGROUP LATER s g", "SET b 1")
	s := lardertest.Start(t)
	for _, skips := range []bool{false, true} {
		f := newFeedFromReader(strings.NewReader(stream), 0, nil, 0, skips)
		var next chunk
		var err error
		for range 3 {
			err = errors.Join(err, f.parseCommand(&next))
		}
		_, refused := s.Try("SET", "a", "1", "LATER")
		err = errors.Join(err, (&worker{feed: f}).checkReply(&next, 0, ServerError(refused.Error())))
		if skips && (err != nil || len(f.skipped) != 2) || !skips && strings.Count(fmt.Sprint(err), "--skip-unsupported") != 2 {
			t.Errorf("skipping %t: got the error %v and the skipped commands %v", skips, err, f.skipped)
		}
		if err := (&worker{feed: f}).checkReply(&next, 0, "WRONGTYPE Operation against a key"); !errors.Is(err, errDiverged) {
			t.Errorf("another error: got %v, want errDiverged", err)
		}
	}
}

func TestRejectedDuplicates(t *testing.T) {
	for line, want := range map[string]bool{
		"XADD s IDMP p m * f v":                                 true,
		"xadd s NOMKSTREAM MAXLEN ~ 5 LIMIT 9 idmpauto p * f v": true,
		"XADD s IDMP * * 1-0 * *":                               false,
		"XADD s * IDMP p m *":                                   false,
		"XADD s IDMP p":                                         false,
	} {
		if got := isRejectedDuplicate(bytes.Fields([]byte(line))); got != want {
			t.Errorf("%s: got %t, want %t", line, got, want)
		}
	}
	dir := t.TempDir()
	write(t, dir, "a.manifest", "file base seq 1 type b\nfile incr seq 1 type i\n")
	write(t, dir, "base", log("XADD s 1-0 f v", "XIDMPRECORD s p m 1-0"))
	write(t, dir, "incr", log("XADD s IDMP p m * f v", "XADD s IDMP p n 2-0 f v"))
	s := lardertest.Start(t)
	if _, err := (Import{Path: dir, To: s.Addr(), Existing: Refuse}).Run(); err != nil {
		t.Fatal(err)
	}
	if got := s.Do("XLEN", "s"); got != int64(2) {
		t.Errorf("the stream has %v entries, want 2", got)
	}
}

func TestUnreadableDataOfValkeyIsNamed(t *testing.T) {
	for file, want := range map[string]string{"VALKEY081\xfe\x00\x17\x01k\x00": "path hash", "VCS\x01\x01\x00\x01\x04\x22\x4d\x18": "rdbcompression no"} {
		dir := t.TempDir()
		write(t, dir, "dump.rdb", file)
		_, err := Import{Path: filepath.Join(dir, "dump.rdb")}.Run()
		wantError(t, err, want)
	}
}
