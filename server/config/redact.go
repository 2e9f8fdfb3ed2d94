package config

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

var (
	// leadingName matches the directive's name even if a quote precedes it, or something other than a space follows it.
	leadingName = regexp.MustCompile(`^["'-]*([A-Za-z0-9_-]*)`)
	// secretPattern matches signs of a secret in a line that does not begin with a Sensitive directive: a misspelled name,
	// two lines that were joined, a password rule of a user, or a URL with user information or a query string.
	secretPattern = regexp.MustCompile(`(?i)requ|pass|secret|token|(master|primary)[-_]?a|[\s\pZ][<>]\S|://.*[@?]`)
	// validName matches a directive's name as the whole first word.
	validName = regexp.MustCompile(`^[A-Za-z0-9_-]+([ \t]|$)`)
)

// redact returns a faulty line as an error message may show it. The line did not parse, so any part of it may be a secret.
func redact(line string) string {
	match := leadingName.FindStringSubmatch(line)
	name, rest := match[1], line[len(match[0]):]
	d := Lookup(name)
	switch {
	case d != nil && d.Flags&Sensitive != 0:
		return d.Name + " (hidden)"
	case d != nil || name == "include" || name == "loadmodule":
		if secretPattern.MatchString(rest) {
			return name + " (hidden)"
		}
		return line
	case !validName.MatchString(line), rest == "", beginsWithSensitive(name): // perhaps a password on a line of its own, or joined to its directive
		return "(hidden)"
	case secretPattern.MatchString(line):
		return name + " (hidden)"
	}
	return line
}

func beginsWithSensitive(word string) bool {
	return slices.ContainsFunc(directives, func(d *Directive) bool {
		return d.Flags&Sensitive != 0 && strings.HasPrefix(strings.ToLower(word), d.Name)
	})
}

// invisibleSpaceHint explains a fault in a line that has a character which looks like a space, or like nothing, but does not
// separate words. It returns "" for other lines.
func invisibleSpaceHint(line string) string {
	at := strings.IndexFunc(line, func(r rune) bool { return r > unicode.MaxASCII && (unicode.IsSpace(r) || unicode.Is(unicode.Cf, r)) })
	if at < 0 {
		return ""
	}
	return fmt.Sprintf(" (the line has the invisible character %U: separate words with ordinary spaces)", []rune(line[at:min(at+4, len(line))])[0])
}
