package script

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/reply"
)

// tightLimits is a budget that any program exhausts quickly.
var tightLimits = Limits{Budget: Budget{Steps: 50_000, Bytes: 4 << 20}}

// programsOf returns the programs in testdata.
func programsOf(t testing.TB) []string {
	files, err := filepath.Glob("testdata/*.lua")
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, name := range files {
		content, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for program := range strings.SplitSeq(strings.ReplaceAll(string(content), "\n ", "\x00"), "\n") {
			if program != "" && !strings.HasPrefix(program, "--") {
				all = append(all, strings.ReplaceAll(program, "\x00", "\n"))
			}
		}
	}
	return all
}

// Runs any text as a program. It must fail to compile, finish, or exhaust its budget, and must leave the State unchanged.
func FuzzPrograms(f *testing.F) {
	for _, program := range programsOf(f) {
		f.Add(program)
	}
	for seed := range uint64(50) {
		f.Add(program(seed))
	}
	s := NewState(stubHost{[]byte("value")})
	probe, err := Compile("return {KEYS[1], ARGV[1], tostring({}), math.random(), #redis.call('GET', 'x'), type(print)}", "@user_script")
	if err != nil {
		f.Fatal(err)
	}
	keys, args := [][]byte{[]byte("k")}, [][]byte{[]byte("a")}
	run := func() string {
		var w wire
		if err := s.Run(probe, "probe", keys, args, tightLimits, &w); err != nil {
			f.Fatal(err)
		}
		return w.String()
	}
	want := run()
	f.Fuzz(func(t *testing.T, source string) {
		p, err := Compile(source, "@user_script")
		if err != nil {
			return
		}
		_ = s.Run(p, "label", keys, args, tightLimits, reply.Discard) // an error means that the budget is exhausted
		if got := run(); got != want {
			t.Errorf("the probe returned %q after the program, want %q", got, want)
		}
	})
}

// Gives any bytes to the library functions that parse a pattern or a format.
func FuzzLibrary(f *testing.F) {
	sources := []string{
		"return {pcall(string.find, ARGV[1], ARGV[2])}",
		"return {pcall(string.gsub, ARGV[1], ARGV[2], ARGV[1])}",
		"return {pcall(string.format, ARGV[1], ARGV[2], 5, 0.5, 'x')}",
		"return {pcall(cjson.decode, ARGV[1])}",
		"return {pcall(cmsgpack.unpack, ARGV[1])}",
		"return {pcall(struct.unpack, ARGV[1], ARGV[2])}",
		"return {pcall(struct.pack, ARGV[1], 1, 2, ARGV[2], 4)}",
		"return {pcall(tonumber, ARGV[1], tonumber(ARGV[2]))}",
		"local ok, v = pcall(cmsgpack.unpack, ARGV[1]) return {ok, pcall(cmsgpack.pack, v), pcall(cjson.encode, v)}",
	}
	programs := make([]*Proto, len(sources))
	for i, source := range sources {
		p, err := Compile(source, "@user_script")
		if err != nil {
			f.Fatal(err)
		}
		programs[i] = p
		f.Add(byte(i), "[1,{\"a\":\"\\u0041\"}]", "(%a+)%1[^%d-x]*")
		f.Add(byte(i), "i4>!8dsc0", "\x00\x01\x02\x03\x04\x05\x06\x07")
		f.Add(byte(i), "%5.2f %-10s %q %c", "%b()%f[%a]")
		f.Add(byte(i), "\x93\x01\xa1x\x81\x01\xc0\xcb\x00\x00\x00\x00\x00\x00\x00\x00", "16")
	}
	s := NewState(stubHost{})
	f.Fuzz(func(t *testing.T, which byte, a, b string) {
		p := programs[int(which)%len(programs)]
		_ = s.Run(p, "label", nil, [][]byte{[]byte(a), []byte(b)}, tightLimits, reply.Discard) // an error means that the budget is exhausted
	})
}
