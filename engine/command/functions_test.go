package command

import "testing"

// library returns the source of a library with one function.
func library(name, function string) string {
	return "#!lua name=" + name + "\nredis.register_function('" + function + "', function() return '" + name + "' end)"
}

// Restores valid and invalid payloads with each policy, over existing libraries.
func TestRestoredLibraries(t *testing.T) {
	o := newOracle(t)
	const opcode = "\xf5"
	packed := func(source string) string {
		return opcode + string([]byte{0x40 | byte(len(source)>>8), byte(len(source))}) + source
	}
	a, b := packed(library("a", "fa")), packed(library("b", "fb"))
	for _, existing := range []string{"", library("a", "old"), library("other", "FB")} {
		for _, body := range []string{
			"", a, a + b, a + a, a + packed(library("c", "FA")), a + "\x00\x01x", a + "\x00", opcode, opcode + "\x30ab", opcode + "\x01x",
			opcode + "\xc0\x01", packed("#!lua name=q\nreturn ("), packed("#!lua name=q\nreturn 1"), packed("#!lua name=q\nlocal x = nil + 1"),
		} {
			for _, policy := range []string{"", "append", "REPLACE", "FLUSH"} {
				o.Do("FUNCTION", "FLUSH")
				if existing != "" {
					o.Do("FUNCTION", "LOAD", existing)
				}
				args := []string{"FUNCTION", "RESTORE", withFooter([]byte(body))}
				if policy != "" {
					args = append(args, policy)
				}
				o.Do(args...)
				for _, f := range []string{"fa", "fb", "old"} {
					o.Do("FCALL", f, "0")
				}
				o.DoSet("FUNCTION", "LIST", "WITHCODE")
			}
		}
	}
}
