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

// pair is the two servers that are compared.
type pair struct{ larder, redis *server }

// redisBenchmarkRate runs one test of redis-benchmark with these arguments, and returns its requests per second.
func (b *bench) redisBenchmarkRate(s *server, args ...string) (float64, error) {
	ctx, cancel := context.WithTimeout(b.ctx, 3*time.Minute)
	defer cancel()
	args = append([]string{"--csv", "-p", strconv.Itoa(s.port), "-c", strconv.Itoa(clients)}, args...)
	out, err := exec.CommandContext(ctx, "redis-benchmark", args...).Output()
	if err != nil {
		return 0, fmt.Errorf("redis-benchmark on %s: %w; the server's output: %s", s.name, err, s.output.String())
	}
	// Warnings may precede the header, whose first columns are the test and the rate.
	_, table, _ := strings.Cut(string(out), `"test","rps"`)
	_, row, _ := strings.Cut(table, "\n")
	cells, err := csv.NewReader(strings.NewReader(row)).Read()
	if err != nil || len(cells) < 2 {
		return 0, fmt.Errorf("unexpected output of redis-benchmark: %q", out)
	}
	return strconv.ParseFloat(cells[1], 64)
}
