package rdb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"strings"
	"testing"
)

// KeyDB stores the TTLs of members in auxiliary fields, which must not be skipped like the others.
func TestMemberTTLsOfKeyDBAreReported(t *testing.T) {
	lines, err := read(bytes.NewReader(sealed("REDIS0009",
		[]byte{opcodeAux}, str("mvcc-tstamp"), str("1"),
		record(typeList, "logins", []byte{1}, str("x")),
		[]byte{opcodeAux}, str("keydb-subexpire-key"), str("x"),
		[]byte{opcodeAux}, str(memberDeadlineField), str("5000"),
		record(typeString, "after", str("v")),
	)))
	got := strings.Join(lines, "\n")
	if err != nil || !strings.Contains(got, `"logins" expire=0 TTL of a member`) || !strings.HasSuffix(got, `"after" expire=0 string "v"`) {
		t.Errorf("got %v and\n%s\nwant the TTL as unsupported data, and the next key", err, got)
	}
}

func TestFileOfRedisEnterpriseWithFlash(t *testing.T) {
	lines, err := read(bytes.NewReader(sealed("REDIS0011",
		binary.LittleEndian.AppendUint64([]byte{opcodeExpireMillis}, 5000),
		[]byte{opcodeFlashIdle, 0x80, 1, 2, 3, 4},
		record(typeString, "s", str("v")),
	)))
	if got, want := strings.Join(lines, "\n"), `db0 "s" expire=5000 string "v"`; err != nil || got != want {
		t.Errorf("got %v and %s, want %s", err, got, want)
	}
}

func TestUnknownOpcodeIsNotCalledTruncation(t *testing.T) {
	_, err := read(bytes.NewReader(sealed("REDIS0011", []byte{121, 0x7f, 0xff})))
	if !errors.Is(err, ErrUnknown) || !strings.Contains(err.Error(), "opcode 121") {
		t.Errorf("got %v, want ErrUnknown with the opcode", err)
	}
}
