package script

import (
	"slices"
	"strings"
)

// Error is an error message of redis-server, without the leading error code.
type Error string

func (e Error) Error() string { return string(e) }

// SplitScript splits a shebang line such as "#!lua flags=no-writes" off a script's source. Without one, there are no
// flags and has is false. The body starts with the line's newline, which preserves line numbers.
func SplitScript(source string) (flags []string, has bool, body string, err error) {
	if !strings.HasPrefix(source, "#!") {
		return nil, false, source, nil
	}
	end := strings.IndexByte(source, '\n')
	if end < 0 {
		return nil, false, "", Error("Invalid script shebang")
	}
	words, ok := splitWords(source[:end])
	if !ok {
		return nil, false, "", Error("Invalid engine in script shebang")
	}
	if words[0] != "#!lua" {
		return nil, false, "", Error("Unexpected engine in script shebang: " + words[0])
	}
	for _, word := range words[1:] {
		list, ok := strings.CutPrefix(word, "flags=")
		if !ok {
			return nil, false, "", Error("Unknown lua shebang option: " + word)
		}
		if list == "" {
			continue
		}
		for flag := range strings.SplitSeq(list, ",") {
			if !slices.Contains(flagNames, flag) {
				return nil, false, "", Error("Unexpected flag in script shebang: " + flag)
			}
			flags = append(flags, flag)
		}
	}
	return flags, true, source[end:], nil
}

// SplitLibrary splits the shebang line, such as "#!lua name=mylib", off a library's source.
func SplitLibrary(source string) (name, body string, err error) {
	if !strings.HasPrefix(source, "#!") {
		return "", "", Error("Missing library metadata")
	}
	end := strings.IndexByte(source, '\n')
	if end < 0 {
		return "", "", Error("Invalid library metadata")
	}
	words, ok := splitWords(source[:end])
	if !ok {
		return "", "", Error("Invalid library metadata")
	}
	given := false
	for _, word := range words[1:] {
		if len(word) < len("name=") || !strings.EqualFold(word[:len("name=")], "name=") {
			return "", "", Error("Invalid metadata value given: " + word)
		}
		if given {
			return "", "", Error("Invalid metadata value, name argument was given multiple times")
		}
		name, given = word[len("name="):], true
	}
	if !given {
		return "", "", Error("Library name was not given")
	}
	if !isLibraryName(name) {
		return "", "", errInvalidName
	}
	if engine := words[0][len("#!"):]; !strings.EqualFold(engine, "lua") {
		return "", "", Error("Engine '" + engine + "' not found")
	}
	return name, source[end:], nil
}

const errInvalidName = Error("Library names can only contain letters, numbers, or underscores(_) and must be at least one character long")

// isLibraryName reports whether name is a valid library or function name.
func isLibraryName(name string) bool {
	for i := range len(name) {
		if !isDigit(name[i]) && !isLetter(name[i]) && name[i] != '_' {
			return false
		}
	}
	return name != ""
}

// splitWords splits a line at white space outside quotes. Inside quotes, a backslash escapes the next character. ok is
// false if a quote is not closed, or is closed in the middle of a word.
func splitWords(line string) (words []string, ok bool) {
	for {
		line = strings.TrimLeft(line, " \t\r\v\f")
		if line == "" {
			return words, true
		}
		var word strings.Builder
		quote := byte(0)
		i := 0
		for ; i < len(line) && (quote != 0 || !isSpace(line[i])); i++ {
			switch c := line[i]; {
			case c == '\\' && quote != 0 && i+1 < len(line):
				i++
				word.WriteByte(line[i])
			case c == quote:
				quote = 0
				if i+1 < len(line) && !isSpace(line[i+1]) {
					return nil, false
				}
			case quote == 0 && (c == '"' || c == '\''):
				quote = c
			default:
				word.WriteByte(c)
			}
		}
		if quote != 0 {
			return nil, false
		}
		words = append(words, word.String())
		line = line[i:]
	}
}
