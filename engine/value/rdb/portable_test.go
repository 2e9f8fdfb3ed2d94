package rdb

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/value"
)

// streamBody returns a stream as Redis 8.6 (type 26) or 8.8 (type 27) writes it. It has two entries, both pending in one group. A consumer
// owns the first. The second is released in type 27, and owned by the same consumer in type 26.
func streamBody(typ byte) []byte {
	first, second := appendRawID(nil, value.EntryID{Ms: 5, Seq: 1}), appendRawID(nil, value.EntryID{Ms: 5, Seq: 2})
	var node [][]byte
	for _, text := range []string{"2", "0", "1", "f", "0", "2", "0", "0", "v", "4", "2", "0", "1", "w", "4"} {
		node = append(node, lpString(text, 0))
	}
	time := binary.LittleEndian.AppendUint64(nil, 7)
	b := bytes.Join([][]byte{{1}, str(string(first)), str(string(lp(node...))), {2, 5, 2, 5, 1, 0, 0, 2, 1}, str("group"), {5, 2, 2, 2}}, nil)
	b = bytes.Join([][]byte{b, first, time, {1}, second, time, {1}, {1}, str("consumer"), time, time}, nil)
	if typ == typeStream4 {
		b = bytes.Join([][]byte{b, {2}, first, second}, nil)
	} else {
		b = bytes.Join([][]byte{b, {1}, first, {1}, second}, nil)
	}
	return bytes.Join([][]byte{b, {60, 50, 1}, str("producer"), {1}, str("message"), {5, 1, 1, 0}}, nil) // the state of idempotent producers
}

// notes returns a module's key metadata, which precedes the key.
func notes() []byte {
	return bytes.Join([][]byte{{opcodeKeyMetadata, 1}, []byte("spec"), {moduleUnsigned, 5, moduleString}, str("x"), {moduleEnd}}, nil)
}

const (
	laterStream4 = `stream 5-1=["f" "v"] 5-2=["f" "w"] last 5-2, 0-0, 2; "group" at 5-2, 2, [{5-1 7 1} {5-2 7 1}]: "consumer" 7 7 [5-1 5-2]`
	laterStream5 = `stream 5-1=["f" "v"] 5-2=["f" "w"] last 5-2, 0-0, 2; "group" at 5-2, 2, [{5-1 7 1} {5-2 7 1}]: "consumer" 7 7 [5-1] "xnack" 0 `
)

func TestFilesOfRedis8(t *testing.T) {
	file := sealed("REDIS0014", record(typeStream4, "a", streamBody(typeStream4)), notes(), record(typeString, "b", str("v")),
		record(typeStream5, "c", streamBody(typeStream5)))
	f, err := NewFile(bytes.NewReader(file))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{laterStream4, `string "v"`, laterStream5} {
		it, err := f.Next()
		if err != nil {
			t.Fatal(err)
		}
		direct, err := it.Part.Object()
		if err != nil || !strings.HasPrefix(describeObject(direct), want) {
			t.Errorf("%q: %v\n%s, want\n%s", it.Key, err, describeObject(direct), want)
		}
		restored, err := ParseDump(it.Part.AppendDump([]byte("before"))[len("before"):]) // as RESTORE does
		if err != nil || restored.Kind != direct.Kind || restored.Len != direct.Len {
			t.Errorf("%q: the DUMP payload does not restore the value: %v", it.Key, err)
		}
	}
}

func TestPortable(t *testing.T) {
	payload := func(version uint16, body ...[]byte) []byte {
		b := binary.LittleEndian.AppendUint16(bytes.Join(body, nil), version)
		return binary.LittleEndian.AppendUint64(b, checksum(b))
	}
	deadline := func(at int64) []byte { return binary.LittleEndian.AppendUint64(nil, uint64(at)) }
	for _, c := range []struct {
		name    string
		payload []byte
		want    string
		wantErr error
	}{
		{"a string of Redis 8", payload(13, []byte{typeString}, str("hello")), `string "hello"`, nil},
		{"a string of Valkey 9", payload(80, []byte{typeString}, str("hello")), `string "hello"`, nil},
		{"a stream of Redis 8.6", payload(13, []byte{typeStream4}, streamBody(typeStream4)), "stream 5-1", nil},
		{"a stream of Redis 8.8", payload(14, []byte{typeStream5}, streamBody(typeStream5)), "stream 5-1", nil},
		{"a key with notes", payload(13, notes(), []byte{typeString}, str("hello")), `string "hello"`, nil},
		{"a hash of Valkey 9", payload(80, []byte{typeHashTTLRC, 2}, str("f"), str("v"), deadline(5000), str("g"), str("w"), deadline(-1)), `hash "f"="v" "g"="w"`, nil},
		{"a type that is unknown", payload(14, []byte{28, 1}), "", ErrUnknown},
		{"a type of Valkey's future", payload(81, []byte{23, 1}), "", ErrUnknown},
		{"a damaged one", append(payload(13, []byte{typeString}, str("hello"))[:9], make([]byte, 8)...), "", ErrFooter},
		{"notes that are cut off", payload(13, notes()[:5]), "", ErrFormat},
		{"nothing", payload(13), "", ErrFooter},
	} {
		earlier, err := Portable(c.payload)
		if !errors.Is(err, c.wantErr) {
			t.Errorf("%s: got %v, want %v", c.name, err, c.wantErr)
		}
		if err != nil {
			continue
		}
		if o, err := ParseDump(earlier); err != nil || !strings.HasPrefix(describeObject(o), c.want) {
			t.Errorf("%s: %v", c.name, err)
		}
		if _, err := ParseDump(c.payload); err == nil {
			t.Errorf("%s: ParseDump accepts it, which would change the replay of old logs", c.name)
		}
	}
	old := payload(MaxVersion, []byte{typeStream4}, streamBody(typeStream4))
	if got, err := Portable(old); err != nil || !bytes.Equal(got, old) {
		t.Errorf("Portable changed a payload of a known version: %v", err)
	}
	if _, err := ParseDump(old); !errors.Is(err, ErrFormat) {
		t.Errorf("a later type in an old version: got %v, want ErrFormat", err)
	}
}

// Reads files that Redis 2.6 to 7.4 and Valkey 9 wrote, and compares their key counts with the JSON lists next to them. LARDER_RDB_FILES
// names their directory, such as the cases of github.com/HDT3213/rdb.
func TestExternalFiles(t *testing.T) {
	dir := os.Getenv("LARDER_RDB_FILES")
	if dir == "" {
		t.Skip("LARDER_RDB_FILES is not set")
	}
	lists, err := filepath.Glob(filepath.Join(dir, "*.json"))
	if err != nil || len(lists) == 0 {
		t.Fatalf("%s has no lists: %v", dir, err)
	}
	for _, list := range lists {
		if filepath.Base(list) == "zipmap_big_len.json" { // redis-server refuses it, too
			continue
		}
		text, err := os.ReadFile(list)
		if err != nil {
			t.Fatal(err)
		}
		var want []struct {
			Key  string `json:"key"`
			Type string `json:"type"`
		}
		if err := json.Unmarshal(text, &want); err != nil {
			t.Errorf("%s: %v", list, err)
			continue
		}
		in, err := os.Open(strings.TrimSuffix(list, ".json") + ".rdb")
		if err != nil {
			t.Fatal(err)
		}
		lines, err := read(in)
		_ = in.Close()
		if err != nil {
			t.Errorf("%s: %v", in.Name(), err)
			continue
		}
		keys := 0
		for _, w := range want {
			if w.Type != "functions" && w.Type != "aux" && w.Type != "dbsize" {
				keys++
			}
		}
		got := 0
		for _, line := range lines {
			if !strings.Contains(line, " library ") {
				got++
			}
		}
		if got != keys {
			t.Errorf("%s: got %d keys, want %d", in.Name(), got, keys)
		}
	}
}
