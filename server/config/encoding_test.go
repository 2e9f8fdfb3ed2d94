package config

import (
	"encoding/binary"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"
)

func inUTF16(text string, order binary.AppendByteOrder) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

// saved are the ways in which editors save a text.
var saved = map[string]func(string) string{
	"as it is":    func(s string) string { return s },
	"with a mark": func(s string) string { return "\ufeff" + s },
	"with CRLF":   func(s string) string { return strings.ReplaceAll(s, "\n", "\r\n") },
	"UTF-16LE":    func(s string) string { return inUTF16("\ufeff"+s, binary.LittleEndian) },
	"UTF-16BE":    func(s string) string { return inUTF16("\ufeff"+s, binary.BigEndian) },
	"UTF-16LE with CRLF": func(s string) string {
		return inUTF16("\ufeff"+strings.ReplaceAll(s, "\n", "\r\n"), binary.LittleEndian)
	},
	"no newline at end":   func(s string) string { return strings.TrimSuffix(s, "\n") },
	"blanks at line ends": func(s string) string { return strings.ReplaceAll(s, "\n", " \t \n") },
}

// TestSavedFiles: a configuration means the same however it is saved, included files and CONFIG REWRITE too.
func TestSavedFiles(t *testing.T) {
	const text = "# für alle\nPORT 7001\nappendfsync EverySec\nrequirepass pässword\nmaxmemory 100MB\nmaxmemory-policy Allkeys-LRU\n"
	check := func(t *testing.T, c *Config) {
		t.Helper()
		v := c.Load()
		if v.Port != 7001 || v.AppendFsync != FsyncEverySec || v.RequirePass != "pässword" || v.MaxMemory.Bytes != 100<<20 ||
			v.MaxMemoryPolicy != AllKeysLRU {
			t.Errorf("%+v", v)
		}
	}
	for name, save := range saved {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			file := writeFile(t, dir, "a.conf", save(text))
			c := load(t, file)
			check(t, c)
			check(t, load(t, writeFile(t, dir, "b.conf", "include "+filepath.Join(dir, "a.conf")+"\n")))
			if err := c.Set([]Pair{{"timeout", "7"}, {"requirepass", "secret"}}, true); err != nil {
				t.Fatal(err)
			}
			if err := c.Rewrite(); err != nil {
				t.Fatal(err)
			}
			got := readFile(t, file)
			if strings.Contains(name, "CRLF") {
				if strings.Count(got, "\r\n") != strings.Count(got, "\n") {
					t.Errorf("mixed line ends: %q", got)
				}
				got = strings.ReplaceAll(got, "\r\n", "\n")
			}
			if strings.ContainsAny(got, "\r\x00\ufeff") || !strings.Contains(got, "# für alle") || !strings.Contains(got, "\nPORT 7001") ||
				!strings.Contains(got, "\nrequirepass secret\n") || !strings.HasSuffix(got, "\ntimeout 7\n") {
				t.Errorf("%q", got)
			}
		})
	}
}

// TestUnreadableEncodings: a file whose encoding cannot be told says so, not that its first directive is unknown.
func TestUnreadableEncodings(t *testing.T) {
	for text, want := range map[string]string{
		"\xff\xfe\x00\x00p\x00\x00\x00":                        "save it as UTF-8",
		"\x00\x00\xfe\xff\x00\x00\x00p":                        "save it as UTF-8",
		"port 7001\nlogfile \x00\n":                            "save it as UTF-8",
		inUTF16("# comment\nport 7001\n", binary.LittleEndian): "save it as UTF-8",
		"# comment\rrequirepass secret\r":                      "save it with LF or CRLF",
	} {
		_, _, err := Load(Options{Args: []string{writeFile(t, t.TempDir(), "a.conf", text)}, Memory: testMemory})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", text, err)
		}
	}
	// Bytes of an older encoding are taken as redis-server takes them, and named.
	c, warnings, err := Load(Options{Args: []string{writeFile(t, t.TempDir(), "a.conf", "requirepass p\xe4ss\n")}, Memory: testMemory})
	if err != nil || len(warnings) != 1 || c.Load().RequirePass != "p\xe4ss" {
		t.Error(err, warnings)
	}
}
