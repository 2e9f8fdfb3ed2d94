package rdb

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/document"
	"github.com/redis/go-redis/v9"
)

// read parses a file, and returns one line of description per item.
func read(in io.Reader) (lines []string, err error) {
	f, err := NewFile(in)
	if err != nil {
		return nil, err
	}
	for {
		it, err := f.Next()
		if errors.Is(err, io.EOF) {
			return lines, nil
		}
		if err != nil {
			return lines, err
		}
		line := fmt.Sprintf("db%d %q expire=%d", it.DB, it.Key, it.Expire)
		switch {
		case it.Foreign != "":
			line += " " + it.Foreign
		case it.Key == nil:
			line += fmt.Sprintf(" library %q", it.Library)
		default:
			text, err := describe(it.Part)
			if err != nil {
				return lines, err
			}
			line += " " + text
		}
		lines = append(lines, line)
	}
}

// describe formats a value. It decodes the value both directly and through its DUMP payload, and checks that they agree.
func describe(p Part) (string, error) {
	direct, err := p.Object()
	if err != nil {
		return "", err
	}
	dumped, err := ParseAnyDump(p.AppendDump(nil))
	if err != nil {
		return "", err
	}
	a, b := describeObject(direct), describeObject(dumped)
	if a != b {
		return "", fmt.Errorf("the object is %s, its payload %s", a, b)
	}
	return a, nil
}

func describeObject(o Object) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s", o.Kind)
	switch o.Kind {
	case value.String:
		fmt.Fprintf(&b, " %q", o.String)
	case value.JSON:
		fmt.Fprintf(&b, " %s", document.AppendText(nil, o.String))
	case value.Bloom, value.Cuckoo, value.Counts, value.Top, value.TDigest:
	case value.Hash:
		for f, v := range o.Fields {
			fmt.Fprintf(&b, " %q=%q", f, v)
		}
	case value.ZSet:
		for m, s := range o.Scores {
			fmt.Fprintf(&b, " %q=%v", m, s)
		}
	case value.Stream:
		for id, fields := range o.Stream.Entries {
			fmt.Fprintf(&b, " %v=%q", id, fields)
		}
		fmt.Fprintf(&b, " last %v, %v, %d", o.Stream.Last, o.Stream.Deleted, o.Stream.Added)
		for _, g := range o.Stream.Groups {
			fmt.Fprintf(&b, "; %q at %v, %d, %v:", g.Name, g.Last, g.Read, slices.Collect(g.Pending))
			for _, c := range g.Consumers {
				fmt.Fprintf(&b, " %q %d %d %v", c.Name, c.Seen, c.Active, slices.Collect(c.Pending))
			}
		}
	default:
		for e := range o.Elements {
			fmt.Fprintf(&b, " %q", e)
		}
	}
	return b.String()
}

// sealed returns a file with the given bytes between its header and its end.
func sealed(version string, body ...[]byte) []byte {
	b := append([]byte(version), bytes.Join(body, nil)...)
	b = append(b, opcodeEOF)
	return binary.LittleEndian.AppendUint64(b, checksum(b))
}

// str encodes a string as in a file.
func str(s string) []byte { return appendString(nil, []byte(s)) }

func record(typ byte, key string, rest ...[]byte) []byte {
	return append(append([]byte{typ}, str(key)...), bytes.Join(rest, nil)...)
}

// everything returns a file with every opcode, and every type that is read in one part.
func everything() []byte {
	id := appendRawID(nil, value.EntryID{Ms: 5, Seq: 1})
	var node [][]byte
	for _, text := range []string{"1", "0", "1", "f", "0", "2", "0", "0", "v", "4"} {
		node = append(node, lpString(text, 0))
	}
	stream := func(version int) []byte {
		b := bytes.Join([][]byte{{1}, str(string(id)), str(string(lp(node...))), {1, 5, 1}}, nil)
		if version > 1 {
			b = append(b, 5, 1, 0, 3, 2)
		}
		b = append(append(b, 1), str("group")...)
		b = append(b, 5, 1)
		if version > 1 {
			b = append(b, 1)
		}
		b = append(append(append(b, 1), id...), make([]byte, 8)...) // one entry is pending
		b = append(append(b, 1, 1), str("consumer")...)
		b = append(b, make([]byte, 8)...)
		if version > 2 {
			b = append(b, make([]byte, 8)...)
		}
		return append(append(b, 1), id...)
	}
	module := []byte{0x81, 0x44, 0x91, 0xc3, 0x51, 0x38, 0x2f, 0x94, 1} // a 64-bit module ID
	deadline := binary.LittleEndian.AppendUint64(nil, 5000)
	return sealed("REDIS0012",
		[]byte{opcodeAux}, str("redis-ver"), str("7.4.0"),
		[]byte{opcodeLibrary}, str("#!lua name=x"),
		[]byte{opcodeModuleAux}, module, []byte{moduleUnsigned, 2, moduleString}, str("x"), []byte{moduleEnd},
		[]byte{opcodeSelectDB, 3, opcodeResizeDB, 9, 1, opcodeSlotInfo, 1, 2, 3},
		[]byte{opcodeExpireMillis}, deadline, []byte{opcodeFrequency, 5}, record(typeString, "", str("empty key")),
		[]byte{opcodeExpireSeconds, 7, 0, 0, 0, opcodeIdle, 5}, record(typeString, "s", str("v")),
		record(typeStream, "stream1", stream(1)),
		record(typeStream2, "stream2", stream(2)),
		record(typeStream3, "stream3", stream(3)),
		record(typeModule, "m", module, []byte{moduleSigned, 1, moduleFloat, 0, 0, 0, 0, moduleDouble}, deadline, []byte{moduleEnd}),
		record(typeHashTTL, "h", deadline, []byte{1, 1}, str("f"), str("v")),
		record(typeHashListpackTTL, "p", deadline, str(string(packedHash([]string{"f", "v"}, []int64{5000})))),
		record(typeZSetText, "z", []byte{2}, str("a"), []byte{lengthInfinity}, str("b"), []byte{3}, []byte("1.5")),
		record(typeList, "after", []byte{1}, str("x")),
	)
}

func TestFileHasEverything(t *testing.T) {
	want := `db0 "" expire=0 library "#!lua name=x"
db0 "" expire=0 data beside the keys, of module RJHDUTgvl
db3 "" expire=5000 string "empty key"
db3 "s" expire=7000 string "v"
db3 "stream1" expire=0 stream 5-1=["f" "v"] last 5-1, 0-0, 1; "group" at 5-1, -1, [{5-1 0 1}]: "consumer" 0 0 [5-1]
db3 "stream2" expire=0 stream 5-1=["f" "v"] last 5-1, 0-3, 2; "group" at 5-1, 1, [{5-1 0 1}]: "consumer" 0 0 [5-1]
db3 "stream3" expire=0 stream 5-1=["f" "v"] last 5-1, 0-3, 2; "group" at 5-1, 1, [{5-1 0 1}]: "consumer" 0 0 [5-1]
db3 "m" expire=0 value of module RJHDUTgvl
db3 "h" expire=0 hash "f"="v"
db3 "p" expire=0 hash "f"="v"
db3 "z" expire=0 zset "a"=+Inf "b"=1.5
db3 "after" expire=0 list "x"`
	for name, in := range map[string]io.Reader{
		"whole":         bytes.NewReader(everything()),
		"byte for byte": iotest.OneByteReader(bytes.NewReader(everything())),
	} {
		lines, err := read(in)
		if got := strings.Join(lines, "\n"); got != want || err != nil {
			t.Errorf("%s: %v\n%s", name, err, got)
		}
	}
}

// A file that is truncated anywhere, or has any byte changed, cannot be read to its end.
func TestFileIsCheckedToItsLastByte(t *testing.T) {
	whole := everything()
	for n := range whole {
		if _, err := read(bytes.NewReader(whole[:n])); err == nil {
			t.Errorf("a file truncated to %d of %d bytes was accepted", n, len(whole))
		}
		damaged := bytes.Clone(whole)
		damaged[n] ^= 1
		_, err := read(bytes.NewReader(damaged))
		if err == nil && n >= fileHeaderSize { // the version only selects the known types
			t.Errorf("a change of byte %d was not detected", n)
		}
	}
}

func TestFilesOfLaterVersions(t *testing.T) {
	for name, body := range map[string][]byte{
		"type 37": record(37, "new", []byte{1}),
		"type 33": record(typeBitmap, "a rate limit in this version", []byte{1}),
	} {
		_, err := read(bytes.NewReader(sealed("REDIS0014", body)))
		if !errors.Is(err, ErrUnknown) || !strings.Contains(err.Error(), name+" of version 14") {
			t.Errorf("%s: got %v, want ErrUnknown with the type and version", name, err)
		}
	}
	lines, err := read(bytes.NewReader(sealed("VALKEY080", record(typeHashTTLRC, "h", []byte{1}, str("f"), str("v"), make([]byte, 8)))))
	if err != nil || len(lines) != 1 {
		t.Errorf("a hash of Valkey: %q, %v", lines, err)
	}
	for _, text := range []string{"", "REDIS", "REDIS00x9", "REDIS0000", "*1\r\n$4\r\nPING\r\n"} {
		if _, err := read(strings.NewReader(text)); !errors.Is(err, ErrNoFile) {
			t.Errorf("%q: got %v, want ErrNoFile", text, err)
		}
	}
}

// Each part of a large collection is a valid value, and the parts together contain all elements.
func TestLargeCollectionsAreReadInParts(t *testing.T) {
	const n = 300_000
	var out bytes.Buffer
	w := NewFileWriter(&out, FileVersion)
	if err := w.Key(0, []byte("set"), 9, Object{Kind: value.Set, Len: n, Elements: func(yield func([]byte) bool) {
		for i := range n {
			if !yield(fmt.Appendf(nil, "member:%d", i)) {
				return
			}
		}
	}}); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(w.Key(1, []byte("last"), 0, Object{Kind: value.String, String: []byte("x")}), w.Close()); err != nil {
		t.Fatal(err)
	}
	whole := bytes.Clone(out.Bytes())
	f, err := NewFile(&out)
	if err != nil {
		t.Fatal(err)
	}
	var copied bytes.Buffer
	copies := NewFileWriter(&copied, FileVersion)
	seen, parts := map[string]bool{}, 0
	for {
		it, err := f.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		o, err := it.Part.Object()
		if err = errors.Join(err, copies.Copy(it)); err != nil {
			t.Fatal(err)
		}
		if it.DB == 1 {
			continue
		}
		if string(it.Key) != "set" || it.Expire != 9 || it.Further != (parts > 0) {
			t.Errorf("part %d is of %q, expire=%d, further=%v", parts, it.Key, it.Expire, it.Further)
		}
		for m := range o.Elements {
			seen[string(m)] = true
		}
		parts++
	}
	if err := copies.Close(); err != nil || !bytes.Equal(copied.Bytes(), whole) {
		t.Errorf("the copy differs from the original file: %v", err)
	}
	if len(seen) != n || parts < 3 {
		t.Errorf("got %d members in %d parts, want %d in at least 3", len(seen), parts, n)
	}
	if n := len(f.w.buf); n > 8<<20 {
		t.Errorf("the window holds %d bytes, want at most 8 MiB", n)
	}
}

// redis-server loads a file that this package wrote, and saves the same contents.
func TestFilesRoundTripThroughRedis(t *testing.T) {
	c := startRedis(t)
	ctx := context.Background()
	dir := c.ConfigGet(ctx, "dir").Val()["dir"]
	path := filepath.Join(dir, "dump.rdb")
	var want []string
	file, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	w := NewFileWriter(file, Version)
	library := "#!lua name=one\nredis.register_function('f', function() return 1 end)"
	err = errors.Join(w.Aux("larder-ver", "test"), w.Library([]byte(library)))
	want = append(want, fmt.Sprintf("db0 \"\" expire=0 library %q", library))
	for i, s := range samples() {
		o := Object{Kind: value.String, String: []byte(s)}
		expire := int64(i%2) * 4e12
		err = errors.Join(err, w.Key(i%3, fmt.Appendf(nil, "key:%d", i), expire, o))
		want = append(want, fmt.Sprintf("db%d \"key:%d\" expire=%d %s", i%3, i, expire, describeObject(o)))
	}
	scores := Object{Kind: value.ZSet, Len: 4, Scores: func(yield func([]byte, float64) bool) {
		_ = yield([]byte("a"), math.Inf(-1)) && yield([]byte("b"), 0.1) && yield([]byte("c"), 1e300) && yield([]byte("d"), math.Inf(1))
	}}
	err = errors.Join(err, w.Key(2, []byte("scores"), 0, scores))
	want = append(want, `db2 "scores" expire=0 `+describeObject(scores))
	if err = errors.Join(err, w.Close(), file.Close()); err != nil {
		t.Fatal(err)
	}
	if err := c.Do(ctx, "DEBUG", "RELOAD", "NOSAVE").Err(); err != nil {
		t.Fatal(err)
	}
	same(t, want, path)
	if err := c.Save(ctx).Err(); err != nil {
		t.Fatal(err)
	}
	same(t, want, path)
}

// same compares a file's items with want, in any order.
func same(t *testing.T, want []string, path string) {
	t.Helper()
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	lines, err := read(file)
	if err != nil {
		t.Fatal(err)
	}
	missing := map[string]bool{}
	for _, line := range want {
		missing[line] = true
	}
	for _, line := range lines {
		if !missing[line] {
			t.Errorf("unexpected: %.200s", line)
		}
		delete(missing, line)
	}
	for line := range missing {
		t.Errorf("missing: %.200s", line)
	}
}

// Reads a file in which redis-server has saved collections in each of its encodings.
func TestFilesOfEveryEncoding(t *testing.T) {
	c := startRedis(t)
	ctx := context.Background()
	fill(t, c, "packed", 5)
	fill(t, c, "plain", 600)
	if err := c.Save(ctx).Err(); err != nil {
		t.Fatal(err)
	}
	file, err := os.Open(filepath.Join(c.ConfigGet(ctx, "dir").Val()["dir"], "dump.rdb"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	f, err := NewFile(file)
	if err != nil {
		t.Fatal(err)
	}
	types := map[byte]bool{}
	for {
		it, err := f.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		types[it.Part.typ] = true
		if err := c.RestoreReplace(ctx, "copy", 0, string(it.Part.AppendDump(nil))).Err(); err != nil {
			t.Fatalf("%s: %v", it.Key, err)
		}
		theirs := c.Do(ctx, "DEBUG", "DIGEST-VALUE", "copy", it.Key).Val().([]any)
		if theirs[0] != theirs[1] {
			t.Errorf("%s has a different digest after RESTORE", it.Key)
		}
	}
	for _, typ := range []byte{typeSet, typeHash, typeZSet, typeIntset, typeHashListpack, typeZSetListpack, typeListListpacks} {
		if !types[typ] {
			t.Errorf("the file has no value of type %d", typ)
		}
	}
	if !f.Sealed {
		t.Error("the file has no checksum")
	}
}

func fill(t *testing.T, c *redis.Client, prefix string, n int) {
	t.Helper()
	_, err := c.Pipelined(context.Background(), func(p redis.Pipeliner) error {
		for i := range n {
			p.RPush(context.Background(), prefix+"list", i, strings.Repeat("x", i))
			p.SAdd(context.Background(), prefix+"ints", i)
			p.SAdd(context.Background(), prefix+"set", fmt.Sprint("m", i))
			p.HSet(context.Background(), prefix+"hash", fmt.Sprint("f", i), i)
			p.ZAdd(context.Background(), prefix+"zset", redis.Z{Member: i, Score: float64(i) / 3})
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// For any bytes, reading ends with an error or io.EOF, and each value is either decoded or rejected.
func FuzzFile(f *testing.F) {
	f.Add(everything())
	f.Add(fileOfRedis812())
	f.Add([]byte("REDIS0003\xfe\x00\x00\x01a\x01b\xff"))
	for name, body := range malformed {
		_ = name
		if len(body) > 0 {
			f.Add(append([]byte("REDIS0011"), record(body[0], "k", body[1:])...))
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		file, err := NewFile(bytes.NewReader(b))
		if err != nil {
			return
		}
		for {
			it, err := file.Next()
			if err != nil {
				return
			}
			if it.Key == nil || it.Foreign != "" {
				continue
			}
			o, err := it.Part.Object()
			if err != nil {
				if !errors.Is(err, ErrFormat) {
					t.Fatal(err)
				}
				continue
			}
			p, err := ParseAnyDump(it.Part.AppendDump(nil))
			if err != nil || describeObject(o) != describeObject(p) {
				t.Fatalf("the DUMP payload differs from the value: %v", err)
			}
		}
	})
}

// A JSON document is stored as a module value, and round-trips through both files and payloads.
func TestDocumentsInFiles(t *testing.T) {
	tree, err := document.Parse(nil, []byte(`{"a":[1,2.5,"x"],"b":null}`))
	if err != nil {
		t.Fatal(err)
	}
	o := Object{Kind: value.JSON, String: tree}
	payload, err := AppendDump(nil, o)
	if err != nil {
		t.Fatal(err)
	}
	if back, err := ParseDump(payload); err != nil || back.Kind != value.JSON || !bytes.Equal(back.String, tree) {
		t.Errorf("the payload is read as %v, %v", back, err)
	}
	if name := moduleName(documentType); name != "ReJSON-RL" || documentType&1023 != 3 {
		t.Errorf("the module ID %d is named %s, want ReJSON-RL in version 3", documentType, name)
	}
	var out bytes.Buffer
	w := NewFileWriter(&out, FileVersion)
	for _, key := range []string{"a", "b"} {
		if err := w.Key(0, []byte(key), 0, o); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	written := bytes.Clone(out.Bytes())
	f, err := NewFile(&out)
	if err != nil {
		t.Fatal(err)
	}
	var copied bytes.Buffer
	again := NewFileWriter(&copied, FileVersion)
	for _, key := range []string{"a", "b"} {
		it, err := f.Next()
		if err != nil {
			t.Fatal(err)
		}
		if err := again.Copy(it); err != nil {
			t.Fatal(err)
		}
		back, err := it.Part.Object()
		if err != nil || string(it.Key) != key || !bytes.Equal(back.String, tree) {
			t.Errorf("%s is read as %v, %v", key, back, err)
		}
		if sealed := it.Part.AppendDump(nil); !bytes.Equal(sealed[:len(sealed)-footerSize], payload[:len(payload)-footerSize]) {
			t.Errorf("%q has the payload %q, want %q", it.Key, sealed, payload)
		}
	}
	if _, err := f.Next(); err != io.EOF {
		t.Errorf("got %v after the last item, want io.EOF", err)
	}
	if err := again.Close(); err != nil || !bytes.Equal(copied.Bytes(), written) {
		t.Errorf("the copy is %q, want %q (%v)", copied.Bytes(), written, err)
	}
}

// A short payload is rejected before a large filter is allocated for it.
func TestOversizedFiltersAreRejected(t *testing.T) {
	number := func(b []byte, list ...uint64) []byte {
		for _, n := range list {
			b = appendLength(appendLength(b, moduleUnsigned), n)
		}
		return b
	}
	text := func(b []byte, s string) []byte { return appendString(appendLength(b, moduleString), []byte(s)) }
	decay := append(appendLength(nil, moduleDouble), 0, 0, 0, 0, 0, 0, 0xe0, 0x3f)
	for name, body := range map[string][]byte{
		"cuckoo": text(number(text(number(text(number(appendLength(nil, cuckooType), 3, 1, 0, 0, 1, 1, 16384, 1), "x"), 1), ""), 1), ""),
		"counts": text(number(appendLength(nil, countMinType), 1<<26, 2, 0), ""),
		"top":    text(text(text(append(number(appendLength(nil, topKType), 1, 67108000, 1), decay...), ""), string(make([]byte, topKSlotSize))), "\x00"),
	} {
		r := reader{b: appendLength(body, moduleEnd)}
		if o, err := r.readModuleValue(); !errors.Is(err, ErrFormat) || len(r.b) > 0 {
			t.Errorf("%s: %v, %v, %d bytes left", name, o.Kind, err, len(r.b))
		}
	}
}
