package integration

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// Acknowledged writes must survive kill -9. Unacknowledged writes may survive, and no other value may appear. Each writer has its own keys
// and never repeats a value, so it knows the allowed values of every key.

// keyState holds the allowed values of one key. The empty string stands for a missing key.
type keyState struct {
	acked    string   // the last value that was acknowledged or read
	inFlight []string // values sent since then, with an unknown outcome
}

func (k *keyState) allows(value string) bool {
	return value == k.acked || slices.Contains(k.inFlight, value)
}

// writer writes to its own keys until the server is killed.
type writer struct {
	name  string
	n     int // makes values unique
	keys  map[string]*keyState
	acked *atomic.Int64
	rng   *rand.Rand
}

const keysPerWriter = 300

func newWriter(name string, seed uint64, acked *atomic.Int64) *writer {
	return &writer{name: name, keys: map[string]*keyState{}, acked: acked, rng: rand.New(rand.NewPCG(seed, 1))}
}

// next returns a key and its next value. One in ten is a deletion. Occasional large values fill the log and the front.
func (w *writer) next() (key, value string) {
	w.n++
	key = fmt.Sprintf("%s:%d", w.name, w.rng.IntN(keysPerWriter))
	if w.keys[key] == nil {
		w.keys[key] = &keyState{}
	}
	switch w.rng.IntN(20) {
	case 0, 1:
		return key, ""
	case 2:
		return key, fmt.Sprintf("%s=%d %s", key, w.n, strings.Repeat("x", w.rng.IntN(20_000)))
	default:
		return key, fmt.Sprintf("%s=%d", key, w.n)
	}
}

func (w *writer) recordSent(key, value string) {
	w.keys[key].inFlight = append(w.keys[key].inFlight, value)
}

func (w *writer) recordAcknowledged(key, value string) {
	w.acked.Add(1)
	k := w.keys[key]
	k.acked = value
	// Earlier writes have been applied or overwritten.
	k.inFlight = k.inFlight[slices.Index(k.inFlight, value)+1:]
}

// writePipelined writes in pipelines over a plain connection.
func (w *writer) writePipelined(addr string) error {
	conn, err := dial(addr)
	if err != nil {
		return err
	}
	defer conn.conn.Close()
	const depth = 16
	for {
		var keys, values [depth]string
		for i := range depth {
			keys[i], values[i] = w.next()
			if values[i] == "" {
				conn.enqueue("DEL", keys[i])
			} else {
				conn.enqueue("SET", keys[i], values[i])
			}
			w.recordSent(keys[i], values[i])
		}
		if err := conn.flush(); err != nil {
			return nil // the server was killed
		}
		for i := range depth {
			reply, err := conn.readReply()
			if err != nil {
				return nil
			}
			if reply != "+OK\r\n" && reply[0] != ':' {
				return fmt.Errorf("writing %s: got %q, want OK or an integer", keys[i], reply)
			}
			w.recordAcknowledged(keys[i], values[i])
		}
	}
}

// writeWithGoRedis writes one command at a time through go-redis.
func (w *writer) writeWithGoRedis(addr string) error {
	client := redis.NewClient(&redis.Options{Addr: addr, MaxRetries: -1, ReadTimeout: waitTimeout})
	defer client.Close()
	ctx := context.Background()
	for {
		key, value := w.next()
		w.recordSent(key, value)
		var err error
		if value == "" {
			err = client.Del(ctx, key).Err()
		} else {
			err = client.Set(ctx, key, value, 0).Err()
		}
		if _, ok := errors.AsType[redis.Error](err); ok {
			return fmt.Errorf("%s: %w", key, err)
		}
		if err != nil {
			return nil // the server was killed
		}
		w.recordAcknowledged(key, value)
	}
}

// check reads all keys back.
func (w *writer) check(t *testing.T, conn *respConn) {
	t.Helper()
	for key, k := range w.keys {
		value := ""
		if reply := conn.do(t, "GET", key); reply != "$-1\r\n" {
			value = bulkText(t, reply)
		}
		if !k.allows(value) {
			t.Errorf("%s is %s, want the acknowledged %s or one of %d unanswered writes",
				key, shorten(value), shorten(k.acked), len(k.inFlight))
		}
		k.acked, k.inFlight = value, nil
	}
}

func TestKillUnderLoad(t *testing.T) {
	for _, policy := range []string{"always", "everysec"} {
		t.Run(policy, func(t *testing.T) {
			// Checkpoints are frequent, so that kills also interrupt them.
			s := startLarder(t, "--appendfsync", policy, "--checkpoint-log-bytes", "1mb")
			var acked atomic.Int64
			var writers []*writer
			for i := range 8 {
				writers = append(writers, newWriter(fmt.Sprintf("w%d", i), uint64(i), &acked))
			}
			rng := rand.New(rand.NewPCG(7, 7))
			for round := range long.Or(6, 2) {
				loadUntilKilled(t, s, writers, &acked, int64(3000+rng.IntN(9000)))
				s.Start()
				conn := connect(t, s)
				for _, w := range writers {
					w.check(t, conn)
				}
				if t.Failed() {
					t.Fatalf("failed in round %d", round)
				}
			}
			t.Logf("%d acknowledged writes checked", acked.Load())
		})
	}
}

// loadUntilKilled runs the writers, and kills the server after count more writes have been acknowledged.
func loadUntilKilled(t *testing.T, s *nodes.Server, writers []*writer, acked *atomic.Int64, count int64) {
	t.Helper()
	target := acked.Load() + count
	var group sync.WaitGroup
	failed := make(chan error, len(writers))
	for i, w := range writers {
		write := w.writePipelined
		if i%2 == 1 {
			write = w.writeWithGoRedis
		}
		group.Go(func() {
			if err := write(s.Addr()); err != nil {
				failed <- err
			}
		})
	}
	deadline := time.Now().Add(waitTimeout)
	var err error
	for acked.Load() < target && err == nil {
		select {
		case err = <-failed:
		case <-s.Exited():
			err = fmt.Errorf("the server exited unexpectedly: %v", s.Err())
		case <-time.After(time.Millisecond):
			if time.Now().After(deadline) {
				err = fmt.Errorf("only %d of %d writes acknowledged in %v", acked.Load(), target, waitTimeout)
			}
		}
	}
	s.Kill()
	group.Wait()
	if err != nil {
		t.Fatalf("%v; the server's output:\n%s", err, s.Output())
	}
	close(failed)
	for err := range failed {
		t.Errorf("a write returned an error: %v", err)
	}
}

// An acknowledged increment is applied exactly once, and an unacknowledged one at most once.
func TestCountersSurviveKills(t *testing.T) {
	t.Parallel()
	s := startLarder(t, "--checkpoint-log-bytes", "1mb")
	var lowest int64
	for range 4 {
		conn := connect(t, s)
		const sent = 2000
		for range sent {
			conn.enqueue("INCR", "counter")
		}
		if err := conn.flush(); err != nil {
			t.Fatal(err)
		}
		before := lowest
		for range sent / 2 { // the remaining replies are unread at the kill
			if _, err := conn.readReply(); err != nil {
				t.Fatal(err)
			}
			lowest++
		}
		s.Kill()
		s.Start()
		var now int64
		if _, err := fmt.Sscanf(bulkText(t, connect(t, s).do(t, "GET", "counter")), "%d", &now); err != nil {
			t.Fatal(err)
		}
		if now < lowest || now > before+sent {
			t.Fatalf("the counter is %d, want %d to %d", now, lowest, before+sent)
		}
		lowest = now
	}
}
