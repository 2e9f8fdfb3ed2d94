package rdb

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/bloom"
	"github.com/larder-db/larder/engine/value/countmin"
	"github.com/larder-db/larder/engine/value/tdigest"
)

// This file tests the formats that Redis 8.8 to 8.12 and their modules write.

func unhex(digits string) []byte {
	b, err := hex.DecodeString(strings.ReplaceAll(digits, " ", ""))
	if err != nil {
		panic(err)
	}
	return b
}

// packedOf returns a listpack of words, encoded as a string.
func packedOf(words ...string) []byte {
	var entries [][]byte
	for _, word := range words {
		entries = append(entries, lpString(word, 0))
	}
	return str(string(lp(entries...)))
}

// moduleOf encodes a module value of integers, doubles and strings, without the leading type byte.
func moduleOf(number uint64, parts ...any) []byte {
	b := appendLength(nil, number)
	for _, part := range parts {
		switch part := part.(type) {
		case int:
			b = appendLength(append(b, moduleUnsigned), uint64(part))
		case float64:
			b = binary.LittleEndian.AppendUint64(append(b, moduleDouble), math.Float64bits(part))
		case []byte:
			b = appendString(append(b, moduleString), part)
		}
	}
	return append(b, moduleEnd)
}

func payloadOf(version uint16, typ byte, parts ...[]byte) []byte {
	return appendFooter(append([]byte{typ}, slices.Concat(parts...)...), 0, version)
}

const (
	// smallBitmap is Redis's encoding of a bitmap with the bits 7, 100 and 101.
	smallBitmap = "0d c31b22 010100e00100 043a30000001 600e 02020010 2007 05070064006500"
	// realArray is Redis 8.8's encoding of an array of a string, two integers and a fraction.
	realArray = "04010000030179 01010500000000000000 02010c00000000000000 0302000000000000f83f"
	// realFilter is RedisBloom's encoding of a filter with "bar" and "baz".
	realFilter = "813016e5a289bef804 0202 0201 0205 0202 024064 047b14ae47e17a743f 0208 04e9862fb2350e2640 024480 0200 05c33d4090" +
		"010000800000082006001020034007e00900c015c00702000001200320004032e00000c01d2007e0061e400e20156000c0072000c03d401e6000010000 0202 00"
)

func templateOf(number byte, names ...string) []byte {
	b := []byte{opcodeTemplate, number, byte(len(names))}
	for _, name := range names {
		b = append(b, str(name)...)
	}
	return b
}

func sharedDocument(key, digits string) []byte {
	return record(typeModule, key, moduleOf(sharedDocumentType, unhex(digits)))
}

func fileOfRedis812() []byte {
	return sealed("REDIS0017", templateOf(0, "id", "name"), templateOf(9, "7"),
		record(typeCompactPackedRef, "a", packedOf("0", "1", "Ada")),
		[]byte{opcodeProtected}, record(typeCompactPlainRef, "b", []byte{9}, str("seven")),
		record(typeCompactPacked, "c", []byte{namesPacked}, packedOf("f"), packedOf("9", "v")),
		record(typeArray, "d", unhex(realArray)),
		record(typeRateLimit, "e", []byte{5}),
		record(typeBitmap, "f", unhex(smallBitmap)),
		record(typeBitmap, "g", appendLength(nil, MaxString+1), str("")),
		sharedDocument("h", "01 00000000 82 c6 6178 c6 6179"),
		sharedDocument("i", "01 02000000 a1 c701 c700"),
		sharedDocument("j", "02 02000000 82 c6 617a c700"),
		record(typeModule, "k", moduleOf(makeModuleID("ReJSON-RL", 6))))
}

func TestFilesOfRedis812(t *testing.T) {
	var want []string
	for i, text := range []string{
		`hash "id"="1" "name"="Ada"`, `hash "7"="seven"`, `hash "f"="v"`, "array", "rate limit", fmt.Sprintf("string %q", unhex("01 0000000000 000000000000 0c")),
		"bitmap of more than 512 MB", value.JSON.String() + ` ["x","y"]`, value.JSON.String() + ` {"y":"x"}`, value.JSON.String() + ` ["z","z"]`,
		"value of module ReJSON-RL in version 6",
	} {
		want = append(want, fmt.Sprintf(`db0 "%c" expire=0 %s`, 'a'+i, text))
	}
	if got, err := read(bytes.NewReader(fileOfRedis812())); err != nil || !slices.Equal(got, want) {
		t.Errorf("%v\n%s\nwant\n%s", err, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	for name, body := range map[string][]byte{
		"an unknown template":     record(typeCompactPlainRef, "k", []byte{1}, str("v")),
		"a template twice":        templateOf(0, "f"),
		"a template without name": templateOf(1),
		"too few values":          record(typeCompactPackedRef, "k", packedOf("0", "v")),
		"too many values":         record(typeCompactPackedRef, "k", packedOf("0", "v", "w", "x")),
		"a name twice":            append(templateOf(1, "f", "f"), record(typeCompactPackedRef, "k", packedOf("1", "v", "w"))...),
		"a missed definition":     sharedDocument("k", "01 01000000 f6"),
		"a forgotten string":      append(sharedDocument("k", "01 00000000 c6 6178"), sharedDocument("l", "02 01000000 c700")...),
	} {
		if _, err := read(bytes.NewReader(sealed("REDIS0017", templateOf(0, "f", "g"), body))); !errors.Is(err, ErrFormat) {
			t.Errorf("%s: got %v, want ErrFormat", name, err)
		}
	}
	if _, err := read(bytes.NewReader(sealed("VALKEY081", templateOf(0, "f")))); !errors.Is(err, ErrUnknown) {
		t.Errorf("opcode 242 in a Valkey file: got %v, want ErrUnknown", err)
	}
	f, err := NewFile(bytes.NewReader(sealed("REDIS0017", templateOf(0, "f"), templateOf(1, "f"))))
	if err != nil {
		t.Fatal(err)
	}
	f.templateBudget = templateOverhead
	if _, err := f.Next(); !errors.Is(err, ErrFormat) {
		t.Errorf("templates beyond the budget: got %v, want ErrFormat", err)
	}
}

// A large compact hash is read in parts. Its copy needs no template, and is still protected.
func TestCompactHashesAreCopied(t *testing.T) {
	long := str(strings.Repeat("v", partBytes))
	file := sealed("REDIS0017", templateOf(0, "f", "g", "h"), []byte{opcodeProtected}, record(typeCompactPlainRef, "k", []byte{0}, str("1"), long, str("3")))
	for range 2 {
		f, err := NewFile(bytes.NewReader(file))
		var copied bytes.Buffer
		w := NewFileWriter(&copied, 17)
		var got []string
		for err == nil {
			var it *Item
			if it, err = f.Next(); err == nil {
				text, _ := describe(it.Part)
				got = append(got, fmt.Sprintf("%.20s %t %t", text, it.More, it.Protected))
				err = w.Copy(it)
			}
		}
		if want := []string{`hash "f"="1" "g"="vv true true`, `hash "h"="3" false true`}; err != io.EOF || !slices.Equal(got, want) {
			t.Fatalf("got %q, %v, want %q", got, err, want)
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		file = copied.Bytes()
	}
}

// laterPayloads returns payloads with their expected contents. An empty want means that the payload is rejected.
func laterPayloads() map[string]struct {
	payload []byte
	want    string
} {
	const pairs = `hash "f"="1" "g"="w"`
	plainNames, packedNames := slices.Concat([]byte{namesPlain, 2}, str("f"), str("g")), append([]byte{namesPacked}, packedOf("f", "g")...)
	unchecked := func(payload []byte) []byte { clear(payload[len(payload)-8:]); return payload }
	bitmap := func(size uint64, digits string) []byte {
		return payloadOf(17, typeBitmap, appendLength(nil, size), str(string(unhex("0100000000000000 00000000"+digits))))
	}
	binaryDocument := func(digits string) []byte {
		return payloadOf(14, typeModule, moduleOf(binaryDocumentType, unhex(digits)))
	}
	shared := func(digits string) []byte {
		return payloadOf(17, typeModule, moduleOf(sharedDocumentType, unhex(digits)))
	}
	bits := func(digits string) string { return fmt.Sprintf("string %q", unhex(digits)) }
	json := value.JSON.String() + " "
	return map[string]struct {
		payload []byte
		want    string
	}{
		"packed names and values": {payloadOf(15, typeCompactPacked, packedNames, packedOf("3", "1", "w")), pairs},
		"plain names":             {payloadOf(15, typeCompactPacked, plainNames, packedOf("3", "1", "w")), pairs},
		"plain values":            {payloadOf(15, typeCompactPlain, packedNames, str("1"), str("w")), pairs},
		"as HIMPORT is sent":      {unchecked(payloadOf(15, typeCompactPlain, plainNames, str("1"), str("w"))), pairs},
		"a protected key":         {payloadOf(17, opcodeProtected, notes(), []byte{typeString}, str("v")), `string "v"`},
		"a value is cut off":      {payloadOf(15, typeCompactPlain, plainNames, str("1")), ""},
		"names of unknown form":   {payloadOf(15, typeCompactPlain, []byte{2, 1}, str("f"), str("v")), ""},
		"countless names":         {payloadOf(15, typeCompactPlain, []byte{namesPlain}, appendLength(nil, 1<<60)), ""},
		"a template of a file":    {payloadOf(15, typeCompactPlainRef, []byte{0}, str("v")), ""},

		"a bitmap of zeros":  {payloadOf(17, typeBitmap, []byte{2}, str(string(make([]byte, 8)))), bits("0000")},
		"runs":               {bitmap(4, "3b300000 01 00001200 0200 03001000 19000100"), bits("1ffff060")},
		"bits":               {bitmap(1025, "3a300000 01000000 0000ff1f 10000000"+strings.Repeat("ff", 1024)+"03"+strings.Repeat("00", 7167)), bits(strings.Repeat("ff", 1024) + "c0")},
		"two containers":     {bitmap(8193, "3b300100 02 00000000 01000100 0100 0100 00000100"), bits("40" + strings.Repeat("00", 8191) + "c0")},
		"a bit beyond":       {bitmap(1, "3b300000 00 00000000 0800"), ""},
		"bits that descend":  {bitmap(1, "3b300000 00 00000100 0200 0100"), ""},
		"a bitmap too large": {bitmap(MaxString+1, "3b300000 00 00000000 0000"), ""},

		"CBOR":              {binaryDocument("a2 6161 85 f4 f5 f6 20 1bffffffffffffffff 6122 83 f93c00 fa3fc00000 fb3fb999999999999a"), json + `{"a":[false,true,null,-1,18446744073709551615],"\"":[1.0,1.5,0.1]}`},
		"arrays of numbers": {binaryDocument("85 d840 42 01ff d84d 42 feff d854 44 00c10100 da00010000 42 c03f d855 44 0000803e"), json + `[[1,255],[-2],[-2.5,5.960464477539063e-8],[1.5],[0.25]]`},
		"nothing shared":    {shared("00 6178"), json + `"x"`},
		"its own strings":   {shared("03 82 c6 6178 c700"), json + `["x","x"]`},
		"a file's strings":  {shared("01 00000000 c6 6178"), ""},
		"no such string":    {shared("03 c700"), ""},
		"too deep":          {binaryDocument(strings.Repeat("81", 129) + "00"), ""},
		"a number as name":  {binaryDocument("a1 00 00"), ""},
		"half a number":     {binaryDocument("d84d 41 00"), ""},
		"countless values":  {binaryDocument("9bffffffffffffffff 00"), ""},
	}
}

func TestLaterPayloads(t *testing.T) {
	for name, c := range laterPayloads() {
		o, err := ParseAnyDump(c.payload)
		switch {
		case c.want == "" && !errors.Is(err, ErrFormat), c.want != "" && err != nil:
			t.Errorf("%s: got the error %v, want %.200q (empty means ErrFormat)", name, err, c.want)
		case err == nil && describeObject(o) != c.want:
			t.Errorf("%s: %.200s, want %.200s", name, describeObject(o), c.want)
		}
	}
	if n := BitmapBytes(payloadOf(17, opcodeProtected, []byte{typeBitmap}, unhex(smallBitmap))); n != 13 {
		t.Errorf("BitmapBytes = %d, want 13", n)
	}
}

func FuzzLaterPayloads(f *testing.F) {
	for _, c := range laterPayloads() {
		f.Add(c.payload[:len(c.payload)-footerSize])
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		payload := appendFooter(bytes.Clone(body), 0, 17)
		if len(body) == 0 || BitmapBytes(payload) > partBytes {
			return
		}
		o, err := ParseAnyDump(payload)
		if err != nil && !errors.Is(err, ErrFormat) && !errors.Is(err, ErrUnknown) {
			t.Fatalf("got %v, want an error that wraps ErrFormat or ErrUnknown", err)
		}
		if err == nil {
			describeObject(o)
		}
	})
}

// An entry of 16383 bytes has a back length of two bytes in Redis 8.8, and of three in earlier versions.
func TestListpacksOfRedis88(t *testing.T) {
	element := strings.Repeat("x", 16378)
	old := lp(lpString(element, 0))
	short := append(bytes.Clone(old[:len(old)-4]), 0x7f, 0xff, packedEnd)
	binary.LittleEndian.PutUint32(short, uint32(len(short)))
	for _, packed := range [][]byte{old, short} {
		payload := payloadOf(Version, typeListListpacks, []byte{1, nodePacked}, str(string(packed)))
		if o, err := ParseAnyDump(payload); err != nil || describeObject(o) != fmt.Sprintf("list %q", element) {
			t.Errorf("%d bytes: %v", len(packed), err)
		}
		if _, err := ParseDumpRecounted(payload); (err == nil) != (len(packed) == len(old)) {
			t.Errorf("%d bytes in a log of an earlier level: %v", len(packed), err)
		}
	}
}

// A filter that RedisBloom saved is identical to the one that the same commands create here.
func TestFilterOfRedisBloom(t *testing.T) {
	theirs, err := ParseDump(payloadOf(12, typeModule, unhex(realFilter)))
	if err != nil {
		t.Fatal(err)
	}
	var ours bloom.Bytes
	f, err := bloom.Create(&ours, 100, 0.01, 2, 0)
	for _, item := range []string{"bar", "baz"} {
		if err == nil {
			_, err = f.Add([]byte(item))
		}
	}
	if err != nil || !bytes.Equal(ours, theirs.String) {
		t.Errorf("%v\n%x, want\n%x", err, ours, theirs.String)
	}
	const beforeBits = 44
	if written, err := AppendObject(nil, theirs); err != nil || !bytes.Equal(written[:beforeBits], unhex(realFilter)[:beforeBits]) {
		t.Errorf("the filter is written as %x (%v), want RedisBloom's header", written, err)
	}
}

// A sketch keeps its cell size, also when it is written again.
func TestSketchesOfRedis812(t *testing.T) {
	const wide, large = "0100000000000000 0200000000000000", "0100000001000000 0200000000000000"
	for name, c := range map[string]struct {
		body  []byte
		cells string // empty if the payload is refused
	}{
		"cells of 1 byte":  {moduleOf(sizedCountMinType, 2, 1, 3, 1, unhex("01 02")), "01 02"},
		"cells of 4 bytes": {moduleOf(sizedCountMinType, 2, 1, 3, 4, unhex("01000000 02000000")), "01000000 02000000"},
		"cells of 8 bytes": {moduleOf(seededCountMinType, 2, 1, 3, 8, unhex(wide), 0), wide},
		"cells of 3 bytes": {moduleOf(sizedCountMinType, 2, 1, 3, 3, unhex("010000 020000")), ""},
		"a large count":    {moduleOf(sizedCountMinType, 2, 1, 3, 8, unhex(large)), large},
		"a seed":           {moduleOf(seededCountMinType, 2, 1, 3, 1, unhex("01 02"), 7), ""},
	} {
		o, err := ParseAnyDump(payloadOf(17, typeModule, c.body))
		if (err == nil) != (c.cells != "") {
			t.Errorf("%s: %v", name, err)
		}
		if err != nil {
			continue
		}
		if k, err := countmin.Open((*bloom.Bytes)(&o.String)); err != nil || k.Sum != 3 || !bytes.Equal(k.Cells(), unhex(c.cells)) {
			t.Errorf("%s: %x, %v", name, o.String, err)
		}
		payload, err := AppendOldDump(nil, o)
		if err != nil {
			t.Fatal(err)
		}
		if again, err := ParseAnyDump(payload); err != nil || !bytes.Equal(again.String, o.String) {
			t.Errorf("%s, written again: %x, %v", name, again.String, err)
		}
	}
}

// Redis saves a t-digest of one value without any node.
func TestDigestOfOneValue(t *testing.T) {
	o, err := ParseDump(payloadOf(12, typeModule, moduleOf(tdigestType, 100.0, 2.5, 2.5, 610, 0, 1, 0, 0.0, 1.0)))
	if err != nil {
		t.Fatal(err)
	}
	if d, err := tdigest.Open((*bloom.Bytes)(&o.String)); err != nil || !slices.Equal(d.Nodes(), []tdigest.Node{{Mean: 2.5, Weight: 1}}) {
		t.Errorf("got %x, %v, want one node with mean 2.5", o.String, err)
	}
}
