package client

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// fakeServer imitates Larder in process, so that tests can run in simulated time. It can be made unreachable.
type fakeServer struct {
	t           *testing.T
	unreachable atomic.Bool
	plain       bool         // imitates Redis, which lacks Larder's commands
	waiting     atomic.Int64 // commands that wait for a lock
	peak        atomic.Int64 // the highest value of waiting

	mu     sync.Mutex
	values map[string]*fakeValue
	locks  map[string]*fakeLock
	tokens int64
}

type fakeValue struct {
	text         string
	fresh, stale time.Time
	lease        int64
	until        time.Time // the lease's expiry
}

type fakeLock struct {
	owner string
	token int64
	free  chan struct{} // closed when the lock is released
}

var errFakeUnreachable = errors.New("the fake server is unreachable")

// open resets the server, and returns a DB for it with the default timeout.
func (s *fakeServer) open() *DB {
	s.values, s.locks = map[string]*fakeValue{}, map[string]*fakeLock{}
	return s.openAnother()
}

// openAnother returns another DB for the server, like that of another process.
func (s *fakeServer) openAnother() *DB {
	return newDB(time.Second, func(context.Context, func([]string)) (conn, error) {
		if s.unreachable.Load() {
			return nil, errFakeUnreachable
		}
		return s, nil
	})
}

func (s *fakeServer) tracks() bool            { return false }
func (s *fakeServer) maxBlock() time.Duration { return time.Hour }
func (s *fakeServer) close()                  {}

func (s *fakeServer) do(ctx context.Context, commands []command, answers []answer) {
	if len(commands) > 2*maxPipeline {
		s.t.Errorf("a pipeline of %d commands, want at most %d", len(commands), 2*maxPipeline)
	}
	for i, c := range commands {
		if s.unreachable.Load() {
			answers[i].err = errFakeUnreachable
			continue
		}
		answers[i].value, answers[i].err = s.one(ctx, c)
	}
}

func (s *fakeServer) one(ctx context.Context, c command) (any, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	number := func(i int) int64 {
		n, err := strconv.ParseInt(c.args[i], 10, 64)
		if err != nil {
			s.t.Errorf("%q: %v", c.args, err)
		}
		return n
	}
	after := func(i int) time.Time { return now.Add(time.Duration(number(i)) * time.Millisecond) }
	if s.plain && strings.HasPrefix(c.args[0], "CACHE.") {
		return nil, newReplyError("unknown command")
	}
	switch c.args[0] {
	case "PING":
		return "PONG", nil
	case "SET": // used for tags
		if v := s.values[c.args[1]]; v == nil || !slices.Contains(c.args, "NX") {
			s.values[c.args[1]] = &fakeValue{text: c.args[2], fresh: after(4)}
		}
		return "OK", nil
	case "GET":
		if v := s.values[c.args[1]]; v != nil {
			return v.text, nil
		}
		return nil, nil
	case "PTTL":
		return s.values[c.args[1]].fresh.Sub(now).Milliseconds(), nil
	case "DEL":
		delete(s.values, c.args[1])
		return int64(1), nil
	case "CACHE.FETCH":
		if i := slices.Index(c.args, "WAIT"); i > 0 { // no test fills the value during the wait
			s.mu.Unlock()
			sleep(ctx, time.Duration(number(i+1))*time.Millisecond)
			s.mu.Lock()
			now = time.Now()
		}
		v := s.values[c.args[1]]
		if v == nil {
			v = &fakeValue{}
			s.values[c.args[1]] = v
		}
		state, token := "missing", int64(0)
		if i := slices.Index(c.args, "NOT"); now.Before(v.fresh) && (i < 0 || !strings.HasPrefix(v.text, c.args[i+1])) {
			return []any{"fresh", v.text, token, v.fresh.Sub(now).Milliseconds()}, nil
		}
		if now.Before(v.stale) {
			state = "stale"
		}
		if number(3) > 0 && !now.Before(v.until) {
			s.tokens++
			v.lease, v.until, token = s.tokens, after(3), s.tokens
		}
		return []any{state, v.text, token, max(v.until.Sub(now).Milliseconds(), 0)}, nil
	case "CACHE.FILL":
		v := s.values[c.args[1]]
		if v == nil || number(2) != 0 && v.lease != number(2) {
			return int64(0), nil
		}
		v.lease, v.until = 0, time.Time{}
		if len(c.args) > 4 {
			v.text, v.fresh = c.args[4], after(3)
			if v.stale = v.fresh; len(c.args) > 6 {
				v.stale = v.fresh.Add(time.Duration(number(6)) * time.Millisecond)
			}
		}
		return int64(1), nil
	case "CACHE.LIMIT":
		return []any{int64(1), int64(1), int64(0), int64(0), int64(1)}, nil
	case "CACHE.LOCK":
		return s.lock(ctx, c)
	case "DELIFEQ":
		l := s.locks[c.args[1]]
		if l == nil || l.owner != c.args[2] {
			return int64(0), nil
		}
		delete(s.locks, c.args[1])
		close(l.free)
		return int64(1), nil
	}
	s.t.Errorf("the fake server does not support %q", c.args)
	return nil, nil
}

// lock must be called with mu held, and releases it while waiting.
func (s *fakeServer) lock(ctx context.Context, c command) (any, error) {
	for {
		l := s.locks[c.args[1]]
		if l == nil || l.owner == c.args[2] {
			if l == nil {
				s.tokens++
				l = &fakeLock{owner: c.args[2], token: s.tokens, free: make(chan struct{})}
				s.locks[c.args[1]] = l
			}
			return []any{l.token, int64(10_000), l.owner}, nil
		}
		if !c.blocking {
			return []any{int64(0), int64(10_000), l.owner}, nil
		}
		s.peak.Store(max(s.peak.Load(), s.waiting.Add(1)))
		s.mu.Unlock()
		select {
		case <-l.free:
		case <-ctx.Done():
		}
		s.mu.Lock()
		s.waiting.Add(-1)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
	}
}
