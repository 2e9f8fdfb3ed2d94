package aggregate

import (
	"math"
	"time"
)

const (
	// maxTimestamp is the largest magnitude of a Unix timestamp that the time functions accept. Its year fits 32 bits.
	maxTimestamp = 1 << 55

	// maxTimeBytes limits the format and the result of timefmt, and the format of parsetime. Beyond it they return null.
	maxTimeBytes = 1023

	defaultTimeFormat = "%FT%TZ"
)

// toTime returns the time in UTC for a Unix timestamp in seconds.
func toTime(v Value) (time.Time, bool) {
	seconds, ok := v.toNumber()
	if !ok || !(math.Abs(seconds) <= maxTimestamp) {
		return time.Time{}, false
	}
	return time.Unix(int64(seconds), 0).UTC(), true
}

// timeFunction returns a function of one timestamp. Its result for negative timestamps and other values is null.
func timeFunction(f func(time.Time) int64) function {
	return function{1, 1, 0, func(_ *evaluator, args []Value) (Value, error) {
		t, ok := toTime(args[0])
		if !ok || t.Unix() < 0 {
			return Value{}, nil
		}
		return NumberValue(float64(f(t))), nil
	}}
}

// callTimeFormat implements timefmt(timestamp, [format]). It returns null if it cannot format the value.
func callTimeFormat(e *evaluator, args []Value) (Value, error) {
	format := defaultTimeFormat
	if len(args) == 2 {
		if args[1].Kind != String {
			return Value{}, errArgumentType("timefmt", 1, "string")
		}
		format = args[1].Text
	}
	t, ok := toTime(args[0])
	if !ok || len(format) > maxTimeBytes {
		return Value{}, nil
	}
	text := strftime(format, t)
	if text == "" || len(text) > maxTimeBytes {
		return Value{}, nil
	}
	return StringValue(text), e.reserve(len(text))
}

// callParseTime implements parsetime(text, format). It returns null if the text does not match.
func callParseTime(_ *evaluator, args []Value) (Value, error) {
	if len(args[1].Text) > maxTimeBytes {
		return Value{}, nil
	}
	t, ok := strptime(args[0].Text, args[1].Text)
	if !ok {
		return Value{}, nil
	}
	return NumberValue(float64(t.Unix())), nil
}
