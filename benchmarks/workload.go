package main

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io/fs"
	"math"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// workload is a stream of GETs and SETs. Every read must find its value, unless absent is set.
type workload struct {
	keys        int
	valueSize   int
	connections int
	pipeline    int
	writeShare  float64
	zipf        bool          // keys are drawn with Zipf's exponent 0.99 instead of uniformly
	sequential  bool          // keys are used in order
	requests    int           // in all; 0: the workload runs for duration
	duration    time.Duration // only if requests is 0
	multiSet    bool          // the keys of a pipeline are set by one MSET
	firstKey    int           // is added to the number of each key
	scattered   bool          // keys are named by scatteredKeyOf
	expiring    bool          // SETs have a TTL
	returnsOld  bool          // SETs have a TTL, and reply with the old value
	absent      bool          // no read finds its key
}

// zipfKey maps a uniform number in [0, 1) to one of n keys, by the inverse of the continuous distribution. A multiplication by a prime
// scatters the popular keys, which would otherwise be neighbors in a store that is sorted by key.
func zipfKey(uniform float64, n int) int {
	const power = 1 - 0.99
	low, high := math.Pow(0.5, power), math.Pow(float64(n)+0.5, power)
	rank := min(int(math.Pow(low+uniform*(high-low), 1/power)-0.5), n-1)
	return rank * 2_147_483_647 % n
}

// keptTTL is the TTL of expiring keys in seconds: ten years, so that kept data does not expire.
var keptTTL = []byte("315360000")

// scatter maps the numbers of keys to distinct ones of up to 12 digits, so that new keys do not arrive in sorted order.
func scatter(i int) int { return i * 2_147_483_647 % 1_000_000_000_000 }

func scatteredKeyOf(i int) []byte { return keyOf(scatter(i)) }

// drive runs a workload against a server. The outcome's latencies are those of whole pipelines.
func (b *bench) drive(s *server, w workload) (o outcome, err error) {
	conns, err := b.connect(s, w.connections)
	defer conns.close()
	if err != nil {
		return o, err
	}
	drivers := make([]driver, w.connections)
	for i, c := range conns.list {
		drivers[i] = driver{workload: w, conn: c, in: bufio.NewReaderSize(c.Conn, 64<<10), value: make([]byte, (w.valueSize+7)&^7),
			random: rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64()))}
	}
	var claimed atomic.Int64
	o, err = conns.loop(b.ctx, loopPlan{duration: w.duration, step: func(client, _ int) error {
		first, count := int(claimed.Add(int64(w.pipeline)))-w.pipeline, w.pipeline
		if w.requests > 0 {
			count = min(count, w.requests-first)
		}
		if count <= 0 {
			return errFinished
		}
		return drivers[client].exchange(first, count)
	}})
	o.requests = cmp.Or(w.requests, o.requests*w.pipeline)
	return o, err
}

// driver is one connection of a workload.
type driver struct {
	workload
	conn       *respConn
	in         *bufio.Reader
	random     *rand.Rand
	value, out []byte
}

// keyNumber returns the number of a key for the given request of the workload.
func (d *driver) keyNumber(request int) int {
	switch {
	case d.sequential:
		return request
	case d.zipf:
		return zipfKey(d.random.Float64(), d.keys)
	default:
		return d.random.IntN(d.keys)
	}
}

// exchange sends a pipeline of count requests, of which the first has the given number in the workload, and checks the replies.
func (d *driver) exchange(first, count int) error {
	d.out = d.out[:0]
	key := []byte("key:000000000000")
	replies := count
	if d.multiSet {
		d.out, replies = fmt.Appendf(d.out, "*%d\r\n$4\r\nMSET\r\n", 1+2*count), 1
	}
	for i := range count {
		n := d.firstKey + d.keyNumber(first+i)
		if d.scattered {
			n = scatter(n)
		}
		putDigits(key[len(key)-numberDigits:], n)
		switch {
		case d.multiSet:
			randomize(d.random, d.value)
			d.out = appendArguments(d.out, key, d.value[:d.valueSize])
		case d.random.Float64() < d.writeShare:
			randomize(d.random, d.value)
			switch {
			case d.returnsOld:
				d.out = appendCommand(d.out, []byte("SET"), key, d.value[:d.valueSize], []byte("EX"), keptTTL, []byte("GET"))
			case d.expiring:
				d.out = appendCommand(d.out, []byte("SET"), key, d.value[:d.valueSize], []byte("EX"), keptTTL)
			default:
				d.out = appendCommand(d.out, []byte("SET"), key, d.value[:d.valueSize])
			}
		default:
			d.out = appendCommand(d.out, []byte("GET"), key)
		}
	}
	if _, err := d.conn.Write(d.out); err != nil {
		return err
	}
	var buffer [24]byte
	valueHead := append(strconv.AppendInt(append(buffer[:0], '$'), int64(d.valueSize), 10), "\r\n"...)
	for range replies {
		line, err := d.in.ReadSlice('\n')
		switch {
		case err != nil || string(line) == "+OK\r\n" || d.absent && string(line) == "$-1\r\n":
		case bytes.Equal(line, valueHead):
			_, err = d.in.Discard(d.valueSize + 2)
		default:
			err = fmt.Errorf("unexpected reply %.120q", line)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// costs returns the CPU time of the process, and the bytes that it has written to files.
func (s *server) costs() (cpu time.Duration, written int64, err error) {
	if cpu, err = s.cpuTime(); err != nil {
		return 0, 0, err
	}
	field, err := s.proc("io", "write_bytes")
	if err != nil {
		return 0, 0, err
	}
	written, err = strconv.ParseInt(field, 10, 64)
	return cpu, written, err
}

// eachFile visits the regular files below dir. Files that the server removes during the walk are skipped.
func eachFile(dir string, visit func(path string, size int64)) {
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			if info, err := entry.Info(); err == nil {
				visit(path, info.Size())
			}
		}
		return nil
	})
}

// directoryUse returns the size of a server's files: the write-ahead log, and all others.
func directoryUse(dir string) (data, log int64) {
	eachFile(dir, func(path string, size int64) {
		if strings.HasSuffix(path, ".log") || filepath.Base(filepath.Dir(path)) == "log" {
			log += size
		} else {
			data += size
		}
	})
	return data, log
}

// every calls do periodically on another goroutine. The returned function ends the calls and waits for the last one.
func every(period time.Duration, do func()) (stop func()) {
	stopped, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		ticker := time.NewTicker(period)
		defer ticker.Stop()
		for {
			select {
			case <-stopped:
				do()
				return
			case <-ticker.C:
				do()
			}
		}
	}()
	return func() {
		close(stopped)
		<-done
	}
}
