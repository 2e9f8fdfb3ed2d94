package transfer

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"hash/crc64"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/replyio"
)

// restoreOf returns a RESTORE command with a payload of a later RDB version. The payload is a string if known is set, and otherwise has
// an unknown type.
func restoreOf(t *testing.T, key string, known bool) string {
	t.Helper()
	payload, err := rdb.AppendDump(nil, rdb.Object{Kind: value.String, String: []byte("value")})
	if err != nil {
		t.Fatal(err)
	}
	if !known {
		payload[0] = 99
	}
	body := payload[:len(payload)-8]
	binary.LittleEndian.PutUint16(body[len(body)-2:], 14)
	payload = binary.LittleEndian.AppendUint64(body, ^crc64.Update(^uint64(0), crc64.MakeTable(0x95ac9329ac4bc9b5), body))
	return string(replyio.AppendCommand(nil, []byte("RESTORE"), []byte(key), []byte("0"), payload, []byte("ABSTTL")))
}

// TestRestoreOfLaterVersions checks that a RESTORE payload from Redis 8, in a replication stream or an AOF, is accepted if its type is
// known. An unknown type is an error unless it may be skipped.
func TestRestoreOfLaterVersions(t *testing.T) {
	f := newFeedFromReader(strings.NewReader(restoreOf(t, "a", true)), 0, nil, 0, false)
	var s chunk
	if err := f.parseCommand(&s); err != nil || len(s.calls) != 1 {
		t.Fatalf("%d commands, %v", len(s.calls), err)
	}
	args, err := readCommand(bufio.NewReader(bytes.NewReader(s.bytes)))
	if err != nil || len(args) != 5 {
		t.Fatalf("%q, %v", args, err)
	}
	if o, err := rdb.ParseDump(args[3]); err != nil || string(o.String) != "value" {
		t.Errorf("the target received %q, %v", o.String, err)
	}

	if _, _, err := cut(t, restoreOf(t, "b", false), false); err == nil || !strings.Contains(err.Error(), "RESTORE") || !strings.Contains(err.Error(), "--skip-unsupported") {
		t.Errorf("an unknown type: %v", err)
	}
	if lines, f, _ := cut(t, restoreOf(t, "b", false)+log("INCR a"), true); strings.Join(lines, "|") != `|3["INCR" "a"]` || len(f.skipped) != 1 {
		t.Errorf("a skipped unknown type: got %q and %d kinds of skipped commands", lines, len(f.skipped))
	}

	keys, left, _, err := replayed(t, restoreOf(t, "a", true)+restoreOf(t, "b", false))
	if err != nil || len(keys) != 1 || len(left) != 1 {
		t.Errorf("replaying the AOF: got %d keys, %d unsupported commands and the error %v", len(keys), len(left), err)
	}
}
