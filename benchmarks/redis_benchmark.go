package main

import (
	"context"
	"encoding/csv"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"time"
)

// clients is the default number of connections.
const clients = 50

// valueBytes is the value size, except in benchmarks with more data than memory.
const valueBytes = 64

// sample is the result of one run of redis-benchmark.
type sample struct {
	rate     float64 // per second
	p50, p99 float64 // milliseconds
}

func (s sample) perSecond() float64 { return s.rate }
func (s sample) p50Millis() float64 { return s.p50 }
func (s sample) p99Millis() float64 { return s.p99 }

// pair is the two servers that are compared.
type pair struct{ larder, redis *server }

// redisBenchmarkWith runs redis-benchmark with these arguments.
func (b *bench) redisBenchmarkWith(s *server, args ...string) (sample, error) {
	ctx, cancel := context.WithTimeout(b.ctx, 3*time.Minute)
	defer cancel()
	args = append([]string{"--csv", "-p", strconv.Itoa(s.port), "-c", strconv.Itoa(clients)}, args...)
	out, err := exec.CommandContext(ctx, "redis-benchmark", args...).Output()
	if err != nil {
		return sample{}, fmt.Errorf("redis-benchmark on %s: %w; the server's output: %s", s.name, err, s.output.String())
	}
	return parseCSV(string(out))
}

// parseCSV parses redis-benchmark's CSV output: a header and one row.
func parseCSV(text string) (sample, error) {
	at := strings.Index(text, `"test"`)
	if at < 0 {
		return sample{}, fmt.Errorf("unexpected output of redis-benchmark: %q", text)
	}
	lines, err := csv.NewReader(strings.NewReader(text[at:])).ReadAll()
	if err != nil || len(lines) < 2 {
		return sample{}, fmt.Errorf("unexpected output of redis-benchmark: %q: %w", text, err)
	}
	var one sample
	for i, name := range lines[0] {
		var into *float64
		switch name {
		case "rps":
			into = &one.rate
		case "p50_latency_ms":
			into = &one.p50
		case "p99_latency_ms":
			into = &one.p99
		default:
			continue
		}
		if *into, err = strconv.ParseFloat(lines[1][i], 64); err != nil {
			return sample{}, err
		}
	}
	return one, nil
}
