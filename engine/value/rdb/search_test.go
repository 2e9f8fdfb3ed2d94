package rdb

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
)

// The files in these tests are constructed from the layouts in the sources of RediSearch and valkey-search. No Redis or
// Valkey has written them.

// moduleParts encodes parts of a module's data. A []any stands for its elements.
func moduleParts(parts ...any) (b []byte) {
	for _, part := range parts {
		switch v := part.(type) {
		case int:
			b = appendLength(append(b, moduleUnsigned), uint64(v))
		case float64:
			b = append(append(b, moduleDouble), make([]byte, 8)...)
		case string:
			b = appendString(append(b, moduleString), []byte(v))
		case []any:
			b = append(b, moduleParts(v...)...)
		}
	}
	return b
}

func moduleAux(name string, version uint64, parts ...any) []byte {
	const beforeKeys = 1
	return slices.Concat(appendLength([]byte{opcodeModuleAux}, makeModuleID(name, version)), moduleParts(beforeKeys, parts), []byte{moduleEnd})
}

// redisIndex returns the parts of an index with a text, a tag and a vector field. Two of them are named like key types.
func redisIndex(name string, version, flags int, afterRule ...any) []any {
	parts := []any{
		name + "\x00", flags, 3,
		"HASH\x00", 0, 1, 0, -1, 0, 1.0,
		"JSON\x00", 1, "HASH\x00", 8, 0, -1, 6, ",",
		"embedding\x00", 0, 16, 0, -1, 1536, 2, 1, 0, 0, 384, 2, 0, 16, 200, 10, 0.01,
		"HASH\x00", 2, "a:\x00", "JSON\x00", 0, 1, "language\x00", 0, 0, 1.0, 0,
	}
	if version >= 24 {
		parts = append(parts, 0)
	}
	return append(parts, afterRule...)
}

func valkeySection(name string, supplements byte) string {
	schema := fmt.Sprintf("\x2d\x00\x00\x80\x3f\x0a%c%s\x18\x01", len(name), name)
	return fmt.Sprintf("\x08\x01\x10%c\x1a%c%s", supplements, len(schema), schema)
}

// readSearch returns the keys and a description of the search data of a file.
func readSearch(in io.Reader) (keys []string, search string, err error) {
	f, err := NewFile(in)
	for err == nil {
		var it *Item
		if it, err = f.Next(); err == nil {
			keys = append(keys, fmt.Sprint(string(it.Key), it.Foreign, it.Expire))
		}
	}
	if !errors.Is(err, io.EOF) {
		return nil, "", err
	}
	for _, x := range f.Search.Named {
		search += fmt.Sprint(x.Name, x.Aliases)
	}
	search += string(bytes.Join(f.Search.Definitions, nil))
	if f.Search.Unnamed {
		search += "+unnamed"
	}
	if f.Search.Dictionaries {
		search += "+dictionaries"
	}
	return keys, search, nil
}

func TestSearchData(t *testing.T) {
	plain := func(name string, version int) []any { return redisIndex(name, version, 0x53, -1000, 0) }
	full := redisIndex("b", 27, 0x15b, 2, "a", "the", 1, "boy\x00", 2, "1\x00", "2\x00", 0, 2, "x\x00", "y\x00")
	legacyKey := func(key, typ string) []byte {
		return record(typeModule, key, appendLength(nil, makeModuleID(typ, 1)), moduleParts(1, "x"), []byte{moduleEnd})
	}
	long := strings.Repeat("v", maxSearchString+1)
	for _, c := range []struct {
		name string
		data []byte
		want string
	}{
		{"no indexes", slices.Concat(moduleAux("ft_index0", 23, 0), moduleAux("scdtype00", 1, 0), moduleAux("ft_index0", 17)), ""},
		{"RediSearch 2", moduleAux("ft_index0", 23, 2, plain("a", 23), plain("b", 23)), "a[]b[]"},
		{"Redis 8", moduleAux("ft_index0", 27, 3, plain("a", 27), full, plain("HASH", 27)), "a[]b[x y]HASH[]"},
		{"unknown layout", moduleAux("ft_index0", 40, 2, plain("a", 40), "more\x00", 7, plain("b", 40)), "a[]+unnamed"},
		{"false count", moduleAux("ft_index0", 27, 1<<60, plain("a", 27)), "a[]+unnamed"},
		{"no name", moduleAux("ft_index0", 27, 1, 5, "a\x00"), "+unnamed"},
		{"dictionaries", moduleAux("scdtype00", 1, 1, "words\x00", 0), "+dictionaries"},
		{"RediSearch 1", slices.Concat([]byte{opcodeExpireSeconds, 7, 0, 0, 0}, legacyKey("idx:a", "ft_index0"), legacyKey("ft:a/word", "ft_invidx")), "a[]"},
		{"Valkey", moduleAux("Vk-Search", 1, 0x10000, 3, valkeySection("a", 2), "header", long, "chunk", "", "header", "",
			"\x08\x02\x22\x00", valkeySection("b", 0)), "a[]b[]"},
		{"Valkey, unknown layout", moduleAux("Vk-Search", 2, 0x10000, 2, valkeySection("a", 0), 5), "a[]+unnamed"},
		{"Larder", slices.Concat([]byte{opcodeAux}, str(indexField), str("spec"), []byte{opcodeAux}, str(long), str("other")), "spec"},
	} {
		file := sealed("REDIS0011", c.data, record(typeString, "key", str("v")))
		for _, in := range []io.Reader{bytes.NewReader(file), iotest.OneByteReader(bytes.NewReader(file))} {
			keys, got, err := readSearch(in)
			if got != c.want || err != nil || !slices.Equal(keys, []string{"key0"}) {
				t.Errorf("%s: got %q, keys %q, error %v; want %q and one key", c.name, got, keys, err, c.want)
			}
		}
	}
}

func TestDamagedSearchData(t *testing.T) {
	file := sealed("REDIS0011", moduleAux("ft_index0", 27, 1, redisIndex("a", 27, 0, 0, 0)),
		moduleAux("Vk-Search", 1, 1, 1, valkeySection("b", 1), "header", "chunk", ""))
	for i := range file {
		damaged := slices.Clone(file)
		damaged[i] ^= 0x85
		for _, b := range [][]byte{file[:i], damaged} {
			if _, search, err := readSearch(bytes.NewReader(b)); err == nil {
				t.Fatalf("damage at byte %d went unnoticed: %q", i, search)
			}
		}
	}
}

func TestSearchDataIsLimited(t *testing.T) {
	var b bytes.Buffer
	w := NewFileWriter(&b, FileVersion)
	for range MaxSearchIndexes + 1 {
		if err := w.Index("x"); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	if _, got, err := readSearch(&b); got != strings.Repeat("x", MaxSearchIndexes)+"+unnamed" || err != nil {
		t.Errorf("got %d bytes and error %v, want %d definitions", len(got), err, MaxSearchIndexes)
	}
}
