package main

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"
)

// valueBytes is the value size, except in benchmarks with more data than memory.
const valueBytes = 64

// keyOf returns the i-th key in redis-benchmark's format, which has 16 bytes.
func keyOf(i int) []byte { return fmt.Appendf(nil, "key:%012d", i) }

// The number of connections and the pipeline depth used to fill a server.
const (
	fillers   = 4
	fillDepth = 128
)

// fill sets n keys to incompressible values.
func (b *bench) fill(s *server, n int, key func(int) []byte, size int) error {
	return b.runPipelined(s, n, func(out []byte, rng *rand.Rand, value []byte, i int) []byte {
		randomize(rng, value)
		return appendCommand(out, []byte("SET"), key(i), value)
	}, size, func(reply []byte) bool { return bytes.HasPrefix(reply, []byte("+OK")) })
}

func randomize(rng *rand.Rand, value []byte) {
	for i := 0; i+8 <= len(value); i += 8 {
		binary.LittleEndian.PutUint64(value[i:], rng.Uint64())
	}
}

// runPipelined runs n commands in deep pipelines on several connections, and checks every reply. Each connection has a range of them.
func (b *bench) runPipelined(s *server, n int, command func(out []byte, rng *rand.Rand, value []byte, i int) []byte,
	size int, validReply func(reply []byte) bool) error {
	conns, err := b.connect(s, min(fillers, max(n, 1)))
	defer conns.close()
	if err != nil {
		return err
	}
	type filler struct {
		next, end         int
		in                *bufio.Reader
		rng               *rand.Rand
		value, out, reply []byte
	}
	parts := make([]filler, len(conns.list))
	for i, c := range conns.list {
		from, to := n*i/len(parts), n*(i+1)/len(parts)
		parts[i] = filler{next: from, end: to, in: bufio.NewReaderSize(c.Conn, 1<<16), rng: rand.New(rand.NewPCG(uint64(from), uint64(to))), value: make([]byte, size)}
	}
	_, err = conns.loop(b.ctx, loopPlan{step: func(client, _ int) (err error) {
		f := &parts[client]
		end := min(f.end, f.next+fillDepth)
		if f.next == end {
			return errFinished
		}
		f.out = f.out[:0]
		for i := f.next; i < end; i++ {
			f.out = command(f.out, f.rng, f.value, i)
		}
		for _, err = conns.list[client].Write(f.out); f.next < end && err == nil; f.next++ {
			if f.reply, err = readReply(f.in, f.reply[:0]); err == nil && !validReply(f.reply) {
				err = fmt.Errorf("command %d: unexpected reply %.80q", f.next, f.reply)
			}
		}
		return err
	}})
	return err
}

func appendCommand(out []byte, args ...[]byte) []byte {
	out = strconv.AppendInt(append(out, '*'), int64(len(args)), 10)
	return appendArguments(append(out, "\r\n"...), args...)
}

func appendArguments(out []byte, args ...[]byte) []byte {
	for _, a := range args {
		out = strconv.AppendInt(append(out, '$'), int64(len(a)), 10)
		out = append(append(append(out, "\r\n"...), a...), "\r\n"...)
	}
	return out
}

// percentile returns a percentile of sorted latencies, in milliseconds.
func percentile(sorted []time.Duration, p float64) float64 {
	if len(sorted) == 0 {
		return 0
	}
	at := min(len(sorted)-1, int(p/100*float64(len(sorted))))
	return float64(sorted[at]) / float64(time.Millisecond)
}
