package config

import (
	"errors"
	"strings"
	"time"
)

// A release does not start with a directive that it does not know. While an upgrade can be undone, Rewrite therefore writes
// newDirectives after the prefix since015, which makes them comments for the previous release.
const since015 = "#since-0.15.0 "

// releasePrefixes has the prefixes that any release has written. The directives after them remain in force.
var releasePrefixes = []string{
	"#since-0.9.0 ", "#since-0.10.0 ", "#since-0.12.0 ", "#since-0.13.0 ", "#since-0.14.0 ", since015,
}

// newValues has the values that the previous release rejects although it knows the directive.
var newValues = map[string]struct{ value, prefix string }{}

// newDirectives has the prefix of each directive that the previous release lacks.
var newDirectives = map[string]string{}

// AllowRollback sets whether the previous release must be able to read the lines that Rewrite writes.
func (c *Config) AllowRollback(allow bool) { c.allowsRollback.Store(allow) }

// trimLine returns a line of a file without surrounding space and without the prefix of a release.
func trimLine(line string) string {
	line = strings.Trim(line, " \t\r\n")
	for _, prefix := range releasePrefixes {
		if rest, ok := strings.CutPrefix(line, prefix); ok {
			return rest
		}
	}
	return line
}

// releasePrefix returns the prefix that hides a line of the directive d from the previous release, or "" if that accepts it.
func releasePrefix(d *Directive, line string) string {
	args, _ := SplitArgs(trimLine(line)) // directiveOfLine has checked the syntax
	if v, ok := newValues[d.Name]; ok && len(args) == 2 && args[1] == v.value {
		return v.prefix
	}
	return newDirectives[d.Name]
}

// markNewDirectives adds the prefixes to the lines of newDirectives and newValues if marked is true, and removes all other prefixes.
func markNewDirectives(text string, marked bool) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		d := directiveOfLine(line, "")
		switch {
		case d == nil:
		case marked && releasePrefix(d, line) != "":
			lines[i] = releasePrefix(d, line) + trimLine(line)
		case trimLine(line) != strings.TrimSpace(line):
			lines[i] = trimLine(line)
		}
	}
	return strings.Join(lines, "\n")
}

// secondsOrNever is the kind of a delay in seconds. "never" is a negative delay.
type secondsOrNever struct{}

func (secondsOrNever) parse(_ time.Duration, in input) (time.Duration, error) {
	if strings.EqualFold(in.args[0], "never") {
		return -1, nil
	}
	delay, err := number[time.Duration]{0, maxInt, time.Second}.parse(0, in)
	if err != nil {
		return 0, errors.New("argument must be 'never' or a number of seconds between 0 and 2147483647")
	}
	return delay, nil
}

func (secondsOrNever) show(delay time.Duration) string {
	if delay < 0 {
		return "never"
	}
	return number[time.Duration]{unit: time.Second}.show(delay)
}
