package stats

import (
	"bytes"
	"math"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/observe/waits"
)

// LogLimits has the thresholds of the logs in the form in which each command is compared with them. A log that is off has a threshold
// that nothing reaches.
type LogLimits struct {
	Config       *config.Values // from which the others are derived
	Slow         time.Duration  // the execution time
	LargeRequest int64          // bytes
	LargeReply   int64
	Waits        waits.Thresholds
}

// minSlowResponse is the lowest threshold for waits.
const minSlowResponse = time.Millisecond

// LogLimitsOf returns the thresholds of a configuration. A slow log of all commands gets no waits.
func LogLimitsOf(v *config.Values) LogLimits {
	const never = int64(365 * 24 * time.Hour / time.Microsecond)
	l := LogLimits{Config: v, Slow: math.MaxInt64, LargeRequest: math.MaxInt64, LargeReply: math.MaxInt64, Waits: waits.Thresholds{Period: waits.SlowResponse}}
	if micros := v.SlowlogLogSlowerThan; micros >= 0 {
		l.Slow = time.Duration(min(micros, never)) * time.Microsecond
	}
	if v.LargeRequestBytes >= 0 {
		l.LargeRequest = v.LargeRequestBytes
	}
	if v.LargeReplyBytes >= 0 {
		l.LargeReply = v.LargeReplyBytes
	}
	if v.SlowlogLogSlowerThan > 0 {
		l.Waits.Log = max(l.Slow, minSlowResponse)
		l.Waits.Period = min(l.Waits.Period, l.Waits.Log)
	}
	if millis := v.LatencyMonitorThreshold; millis > 0 && millis < l.Waits.Period.Milliseconds() {
		l.Waits.Period = time.Duration(millis) * time.Millisecond
	}
	return l
}

// IsSlow reports whether an execution time belongs in the slow log. It is for goroutines that have no LogLimits.
func IsSlow(took time.Duration, v *config.Values) bool {
	return v.SlowlogLogSlowerThan >= 0 && took.Microseconds() >= v.SlowlogLogSlowerThan
}

// maxArgOverhead bounds the bytes that the protocol adds to an argument, or to a command.
const maxArgOverhead = 16

// MayBeLarge reports whether a request with the given number and total size of arguments may reach LargeRequest.
func (l *LogLimits) MayBeLarge(args, bytes int) bool {
	return int64(bytes+maxArgOverhead*(args+1)) >= l.LargeRequest
}

// EncodedSize returns the size of a command as an array of bulk strings.
func EncodedSize(args [][]byte) int64 {
	header := func(n int) int {
		size := len("$0\r\n")
		for ; n > 9; n /= 10 {
			size++
		}
		return size
	}
	size := header(len(args))
	for _, a := range args {
		size += header(len(a)) + len(a) + len("\r\n")
	}
	return int64(size)
}

// LogLimits on the text of clients that package waits keeps, in bytes.
const (
	maxReportedName = 128
	maxReportedKey  = 128
)

// Identify describes a client for LATENCY DOCTOR.
func Identify(addr, name string) waits.Client {
	if len(name) > maxReportedName {
		name = strings.Clone(name[:maxReportedName])
	}
	return waits.Client{Addr: addr, Name: name}
}

// Summarize adds the script and the first key of a command to its summary for LATENCY DOCTOR, unless the slow log keeps no arguments.
// args may be nil.
func Summarize(summary *waits.Command, desc *command.Command, args [][]byte, v *config.Values) {
	keepsArguments := v.SlowlogLogSlowerThan >= 0 && v.SlowlogMaxLen > 0
	if !keepsArguments || len(args) < 2 || !desc.ArityOK(len(args)) {
		return
	}
	shorten := func(arg []byte) []byte { return arg[:min(int64(len(arg)), v.SlowlogMaxArgBytes, maxReportedKey)] }
	if desc.BySHA() || desc.ByFunction() {
		summary.Script = string(shorten(args[1]))
	}
	if at, err := desc.KeyPositions(args, nil); err == nil && len(at) > 0 {
		summary.Key = bytes.Clone(shorten(args[at[0]]))
	}
}
