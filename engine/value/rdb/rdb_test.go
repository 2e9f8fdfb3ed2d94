package rdb

import (
	"encoding/binary"
	"errors"
	"math"
	"runtime"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/value"
)

// seal appends a valid footer to a body.
func seal(body []byte, version uint16) []byte {
	b := binary.LittleEndian.AppendUint16(append([]byte(nil), body...), version)
	return binary.LittleEndian.AppendUint64(b, checksum(b))
}

func TestChecksumCheckValue(t *testing.T) {
	if got := checksum([]byte("123456789")); got != 0xe9c6d914c4b8d9ca {
		t.Errorf("the CRC-64 of the check string is %x, want e9c6d914c4b8d9ca", got)
	}
}

func TestLengthsReadBack(t *testing.T) {
	for _, n := range []uint64{0, 1, 63, 64, 16383, 16384, math.MaxUint32, math.MaxUint32 + 1, math.MaxUint64} {
		r := reader{b: appendLength(nil, n)}
		if got, special, err := r.readLength(); got != n || special || err != nil || len(r.b) != 0 {
			t.Errorf("length %d reads back as %d, %v, %v", n, got, special, err)
		}
	}
}

func TestFooterIsChecked(t *testing.T) {
	good := []byte{typeString, 1, 'x'}
	if _, err := ParseDump(seal(good, MaxVersion)); err != nil {
		t.Errorf("version %d: %v", MaxVersion, err)
	}
	bad := map[string][]byte{
		"empty":       nil,
		"short":       make([]byte, footerSize-1),
		"too new":     seal(good, MaxVersion+1),
		"bad version": seal(good, math.MaxUint16),
	}
	flipped := seal(good, Version)
	flipped[2] ^= 1
	bad["flipped"] = flipped
	for name, p := range bad {
		if _, err := ParseDump(p); !errors.Is(err, ErrFooter) {
			t.Errorf("%s: got %v, want ErrFooter", name, err)
		}
	}
}

// malformed are invalid object bodies.
var malformed = map[string][]byte{
	"nothing":            {},
	"type alone":         {typeString},
	"other type":         {15, 0},
	"short string":       {typeString, 5, 'a'},
	"half length":        {typeString, len14},
	"half long length":   {typeString, len32, 0, 0},
	"reserved length":    {typeString, 0x82, 0, 0, 0, 1},
	"unknown form":       {typeString, lenSpecial | 4},
	"half integer":       {typeString, lenSpecial | formInt32, 1, 2, 3},
	"huge string":        {typeString, len64, 0x7f, 255, 255, 255, 255, 255, 255, 255, 'a'},
	"negative length":    {typeString, len64, 255, 255, 255, 255, 255, 255, 255, 255, 'a'},
	"lying compression":  {typeString, lenSpecial | formLZF, 2, len32, 0x1f, 255, 255, 255, 0, 'a'},
	"huge packed length": {typeString, lenSpecial | formLZF, len64, 255, 255, 255, 255, 255, 255, 255, 255, 1, 0, 'a'},
	"copy from before":   {typeString, lenSpecial | formLZF, 4, 4, 0, 'a', 1 << 5, 1},
	"half copy":          {typeString, lenSpecial | formLZF, 3, 4, 0, 'a', 1 << 5},
	"half long copy":     {typeString, lenSpecial | formLZF, 4, 20, 0, 'a', 7 << 5, 1},
	"half literals":      {typeString, lenSpecial | formLZF, 2, 4, 3, 'a'},
	"too little":         {typeString, lenSpecial | formLZF, 2, 2, 0, 'a'},
	"too much":           {typeString, lenSpecial | formLZF, 3, 1, 1, 'a', 'b'},
	"empty compression":  {typeString, lenSpecial | formLZF, lenSpecial, 1, 0, 'a'},
}

func TestMalformedObjectsAreRefused(t *testing.T) {
	for name, body := range malformed {
		if _, err := ParseDump(seal(body, Version)); !errors.Is(err, ErrFormat) {
			t.Errorf("%s: got %v, want ErrFormat", name, err)
		}
	}
}

// Payloads that claim a length of half a gigabyte must not cause large allocations.
func TestFalseLengthsDoNotAllocate(t *testing.T) {
	for name, body := range malformed {
		p := seal(body, Version)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		ParseDump(p)
		runtime.ReadMemStats(&after)
		if n := after.TotalAlloc - before.TotalAlloc; n > 64<<10 {
			t.Errorf("%s: allocated %d bytes, want at most 64 KiB", name, n)
		}
	}
}

func TestOtherKindsAreRefused(t *testing.T) {
	if _, err := AppendDump(nil, Object{Kind: value.None}); !errors.Is(err, ErrKind) {
		t.Errorf("AppendDump of value.None returned %v, want ErrKind", err)
	}
}

// A pooled compressor's output must not depend on its earlier inputs.
func TestCompressorIsRepeatable(t *testing.T) {
	used := new(compressor)
	for _, s := range samples() {
		if len(s) < 5 {
			continue
		}
		a, okA := used.compress([]byte(s), len(s)-minSaving)
		b, okB := new(compressor).compress([]byte(s), len(s)-minSaving)
		if okA != okB || string(a) != string(b) {
			t.Fatalf("%.60q packs to %x, %v and %x, %v", s, a, okA, b, okB)
		}
		if okA {
			if n, ok := decompressedLen(a, len(s)); !ok || n != len(s) || string(decompress(a, n)) != s {
				t.Fatalf("%.60q does not round-trip", s)
			}
		}
	}
}

func TestCompressorBaseWraps(t *testing.T) {
	c := &compressor{base: math.MaxUint32 - 50}
	s := []byte(strings.Repeat("larder ", 20))
	c.table[hashSlot(s)] = math.MaxUint32 - 10
	packed, ok := c.compress(s, len(s)-minSaving)
	if !ok || string(decompress(packed, len(s))) != string(s) {
		t.Error("the data does not round-trip when the base wraps around")
	}
}

// Every string round-trips, with at most nine bytes of overhead.
func FuzzStringRoundTrip(f *testing.F) {
	f.Add([]byte("-2147483648"))
	f.Add([]byte(strings.Repeat("abcabcab", 50)))
	f.Fuzz(func(t *testing.T, s []byte) {
		r := reader{b: appendString(nil, s)}
		if len(r.b) > len(s)+9 {
			t.Fatalf("%d bytes became %d", len(s), len(r.b))
		}
		if back, err := r.readString(); err != nil || string(back) != string(s) || len(r.b) != 0 {
			t.Fatalf("%q round-trips as %q, %v", s, back, err)
		}
	})
}

func BenchmarkAppendDump(b *testing.B) {
	for name, s := range map[string]string{"64B": strings.Repeat("larder:1", 8), "64KB": strings.Repeat("larder:1 42 ", 5461)} {
		b.Run(name, func(b *testing.B) {
			o := Object{Kind: value.String, String: []byte(s)}
			var buf []byte
			b.SetBytes(int64(len(s)))
			b.ReportAllocs()
			for b.Loop() {
				buf, _ = AppendDump(buf[:0], o)
			}
		})
	}
}
