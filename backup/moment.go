package backup

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

const momentLayout = "2006-01-02 15:04:05.000"

// Moment formats a time in Unix milliseconds as UTC text that ParseMoment accepts.
func Moment(ms int64) string { return time.UnixMilli(ms).UTC().Format(momentLayout + " UTC") }

// momentLayouts are the formats that ParseMoment accepts after it has replaced a "T" with a space. Seconds may have a
// fraction.
var momentLayouts = []string{"2006-01-02 15:04:05Z07:00", "2006-01-02 15:04:05 Z07:00", "2006-01-02 15:04:05", "2006-01-02 15:04", "2006-01-02"}

// ParseMoment parses a point in time such as "2026-12-18 03:40:00", or one in RFC 3339 format. The default zone is UTC.
func ParseMoment(text string) (time.Time, error) {
	plain := strings.Replace(strings.TrimSuffix(strings.TrimSpace(text), " UTC"), "T", " ", 1)
	for _, layout := range momentLayouts {
		if t, err := time.Parse(layout, plain); err == nil {
			return t.UTC(), nil
		}
	}
	return time.Time{}, fmt.Errorf("%.100q is not a valid time: write 2026-12-18 03:40:00 for UTC, or 2026-12-18T05:40:00+02:00", text)
}

// ParseTime sets At and Choice from a time as ParseMoment accepts it, which may be followed by "#" and the number of a choice.
func (t *Target) ParseTime(text string) (err error) {
	date, number, hasChoice := strings.Cut(text, "#")
	t.Choice = 0
	if hasChoice {
		if t.Choice, err = strconv.Atoi(number); err != nil || t.Choice < 1 {
			return fmt.Errorf("%.100q is not a valid time: # must be followed by the number of a choice, such as 1", text)
		}
	}
	t.At, err = ParseMoment(date)
	return err
}
