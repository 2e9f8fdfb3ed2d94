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
}

// AllowRollback sets whether earlier releases must be able to read the lines that Rewrite writes.
func (c *Config) AllowRollback(allow bool) { c.allowsRollback.Store(allow) }

// trimLine returns a line of a file without surrounding space and without the prefix of a release.
func trimLine(line string) string {
	line = strings.Trim(line, " \t\r\n")
	if rest, ok := strings.CutPrefix(line, since010); ok {
		return rest
	}
	return strings.TrimPrefix(line, since09)
}

// markNewDirectives adds the prefixes to the lines of newDirectives, or removes them if marked is false.
func markNewDirectives(text string, marked bool) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		d := directiveOfLine(line, "")
		if d == nil || newDirectives[d.Name] == "" {
			continue
		}
		lines[i] = trimLine(line)
		if marked {
			lines[i] = newDirectives[d.Name] + lines[i]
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
