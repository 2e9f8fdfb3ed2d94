package script

import (
	"crypto/sha1"
	"encoding/hex"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/reply"
)

// Loads each library of testdata and calls its function f, here and in redis-server.
func TestLibrariesMatchRedis(t *testing.T) {
	content, err := os.ReadFile("testdata/libraries.txt")
	if err != nil {
		t.Fatal(err)
	}
	r := startRedis(t)
	s := NewState(r)
	for source := range strings.SplitSeq(strings.TrimSpace(string(content)), "\n") {
		r.Do("FUNCTION", "FLUSH")
		want := r.Do("FUNCTION", "LOAD", "#!lua name=lib\n"+source)
		got := "$3\r\nlib\r\n"
		p, err := Compile("\n"+source, "@user_function")
		if err != nil {
			got = "-ERR Error compiling function: " + err.Error() + "\r\n"
		} else if _, err := s.Load(p, generousLimits); err != nil {
			got = "-ERR " + err.Error() + "\r\n"
		}
		if want == got && want[0] != '-' {
			want += r.Do("FCALL", "f", "1", "key", "a", "b")
			var w wire
			if err := s.RunFunction(p, "f", [][]byte{[]byte("key")}, [][]byte{[]byte("a"), []byte("b")}, generousLimits, &w); err != nil {
				t.Fatal(err)
			}
			got += w.String()
		}
		if got != want {
			t.Errorf("%s\n%s", source, difference(got, want))
		}
	}
}

// Compares the parsing of the shebang line of scripts and libraries with redis-server's.
func TestShebangParsingMatchesRedis(t *testing.T) {
	r := startRedis(t)
	s := NewState(r)
	for _, line := range []string{
		"#!lua", "#!lua ", "#!lua  flags=no-writes", "#!lua flags=no-writes,allow-oom", "#!lua flags=", "#!lua flags=no-writes,",
		"#!lua flags=no-writes flags=allow-oom", "#!LUA", "#!lua FLAGS=no-writes", "#!lua flags=NO-WRITES",
		`#!lua flags="no-writes"`, `#!lua "flags=no-writes"`, `#!lua "x`, `#!lua "x"y`, "#!", "#! lua", "#x", "#", "", "#!lua x",
		"#!lua flags=allow-stale,no-cluster,allow-cross-slot-keys", "#!lua name=a", "#!lua name=a name=b", "#!lua NAME=a",
		"#!lua name=", `#!lua name="a"`, `#!lua "name=a"`, "#!lua  name=a ", "#!LUA name=a", "#!lua name=a b", "#! lua name=a",
		"#!js", "#!js name=x", "#!lua name=a flags=x", "#!lua name=a.b", "#!lua 'name=a'", `#!lua "na"me=a"`, "#!lua	name=a",
	} {
		for _, source := range []string{line + "\nerror('x')", line} {
			sum := sha1.Sum([]byte(source))
			want := r.Do("EVAL", source, "0")
			got := ""
			if _, _, body, err := SplitScript(source); err != nil {
				got = "-ERR " + err.Error() + "\r\n"
			} else {
				got = evalAs(s, body, hex.EncodeToString(sum[:]), generousLimits, nil, nil)
			}
			if got != want {
				t.Errorf("script %q:\n%s", source, difference(got, want))
			}
		}
		for _, source := range []string{line + "\nredis.register_function('f', function() end)", line} {
			r.Do("FUNCTION", "FLUSH")
			want := r.Do("FUNCTION", "LOAD", source)
			name, _, err := SplitLibrary(source)
			got := fmt.Sprintf("$%d\r\n%s\r\n", len(name), name)
			if err != nil {
				got = "-ERR " + err.Error() + "\r\n"
			}
			if got != want {
				t.Errorf("library %q:\n%s", source, difference(got, want))
			}
		}
	}
}

// Every call sees the library's state as it was after loading.
func TestFunctionsKeepNoState(t *testing.T) {
	s := NewState(stubHost{})
	p := mustCompile(t, "local n = 0 redis.register_function('f', function() n = n + 1 return n end)")
	for range 3 {
		var w wire
		if err := s.RunFunction(p, "f", nil, nil, generousLimits, &w); err != nil || w.String() != ":1\r\n" {
			t.Errorf("got %q, %v, want 1", w.String(), err)
		}
	}
	if err := s.Run(mustCompile(t, "return redis.register_function"), "label", nil, nil, generousLimits, reply.Discard); err != nil {
		t.Error(err)
	}
}
