package config

import (
	"errors"
	"strings"
	"time"
)

// A release does not start with a directive that it does not know. While an upgrade can be undone, Rewrite therefore writes
// newDirectives after the prefix of their release, which makes them comments for earlier releases.
const (
	since09  = "#since-0.9.0 "
	since010 = "#since-0.10.0 "
	since012 = "#since-0.12.0 "
	since013 = "#since-0.13.0 "
)

// newDirectives has the prefix of each directive that 0.8.0, the oldest release to which a node can return, lacks.
var newDirectives = map[string]string{
	"cluster-accept-copy":        since09,
	"finalize-after":             since09,
	"follower-leases":            since09,
	"follower-reads":             since09,
	"linearizable-replica-reads": since09,

	"link-compression": since010,
	"unknown-outcome":  since010,

	"auto-balance":       since013,
	"auto-balance-after": since013,

	"cluster-forward-pipelines": since013,
}

// newValues has the values that earlier releases reject although they know the directive.
var newValues = map[string]struct{ value, prefix string }{
	"script-max-steps": {"0", since012},
}

// AllowRollback sets whether earlier releases must be able to read the lines that Rewrite writes.
func (c *Config) AllowRollback(allow bool) { c.allowsRollback.Store(allow) }

// trimLine returns a line of a file without surrounding space and without the prefix of a release.
func trimLine(line string) string {
	line = strings.Trim(line, " \t\r\n")
	for _, prefix := range []string{since09, since010, since012, since013} {
		if rest, ok := strings.CutPrefix(line, prefix); ok {
			return rest
		}
	}
	return line
}

// releasePrefix returns the prefix that hides a line from the releases that reject it, or "" if all accept it.
func releasePrefix(line string) string {
	d := directiveOfLine(line, "")
	if d == nil {
		return ""
	}
	args, _ := SplitArgs(trimLine(line)) // directiveOfLine has checked the syntax
	if v, ok := newValues[d.Name]; ok && len(args) == 2 && args[1] == v.value {
		return v.prefix
	}
	return newDirectives[d.Name]
}

// markNewDirectives adds the prefixes to the lines of newDirectives and newValues, or removes them if marked is false.
func markNewDirectives(text string, marked bool) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		prefix := releasePrefix(line)
		if prefix == "" {
			continue
		}
		lines[i] = trimLine(line)
		if marked {
			lines[i] = prefix + lines[i]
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
