package timers

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
)

type loop chan func()

func (l loop) post(f func()) bool {
	l <- f
	return true
}

// run runs the posted functions until none has arrived for an hour, and returns their number.
func (l loop) run() (iterations int) {
	for ; ; iterations++ {
		select {
		case f := <-l:
			f()
		case <-time.After(time.Hour):
			return iterations
		}
	}
}

type waiter struct {
	Deadline[*waiter]
	until time.Time // zero if it must not expire
}

func TestDeadlinesExpireInOrderAndOnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		random, l, last := rand.New(rand.NewPCG(1, 2)), make(loop, 8), time.Now()
		var d Deadlines[*waiter]
		d.Init(l.post, func(w *waiter) {
			if late := time.Since(w.until); late < 0 || late > Resolution || w.until.Before(last) {
				t.Fatalf("the deadline %v expires at %v, after %v", w.until, time.Now(), last)
			}
			last, w.until = w.until, time.Time{}
		})
		waiters := make([]waiter, 1000)
		for range 3000 {
			w := &waiters[random.IntN(len(waiters))]
			if random.IntN(3) == 0 {
				d.Remove(&w.Deadline)
				w.until = time.Time{}
			} else {
				w.until = time.Now().Add(time.Duration(random.Int64N(int64(time.Second))))
				d.Set(&w.Deadline, w, w.until)
			}
		}
		if got, most := l.run(), int(time.Second/Resolution)+2; got > most {
			t.Errorf("the alarm fired %d times, want at most %d", got, most)
		}
		for i := range waiters {
			if !waiters[i].until.IsZero() {
				t.Fatalf("waiter %d has not expired", i)
			}
		}
	})
}

func TestManyDeadlinesTakeSeveralIterations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, expired := make(loop, 8), 0
		var d Deadlines[int]
		d.Init(l.post, func(int) { expired++ })
		for i := range maxExpiredPerIteration + 1 {
			d.Set(new(Deadline[int]), i, time.Now().Add(24*time.Hour))
		}
		d.Skip(24 * time.Hour)
		first := expired
		l.run()
		if first != maxExpiredPerIteration || expired != first+1 {
			t.Errorf("%d expired at once and %d in all, want %d and one more", first, expired, maxExpiredPerIteration)
		}
	})
}

func TestExpiredDeadlineMayBePostponed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, expired := make(loop, 8), 0
		var d Deadlines[int]
		var x Deadline[int]
		d.Init(l.post, func(int) {
			expired++
			if expired < 3 {
				d.Set(&x, 0, time.Now().Add(Resolution))
			}
		})
		d.Set(&x, 0, time.Now())
		l.run()
		if expired != 3 {
			t.Errorf("it expired %d times, want 3", expired)
		}
	})
}

func TestConditionsArePolledUntilDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, rounds, polls := make(loop, 8), 0, 0
		var p Poller
		p.Init(l.post, func() { rounds++ })
		p.Add(func(time.Time) bool {
			polls++
			if polls == 3 {
				p.Add(func(time.Time) bool { return p.IsPolling() })
			}
			return polls == 3
		})
		l.run()
		if polls != 3 || rounds != 4 || p.Len() != 0 || p.IsPolling() {
			t.Errorf("%d polls in %d rounds, and %d conditions remain; want 3 in 4, and none", polls, rounds, p.Len())
		}
	})
}

func TestOutages(t *testing.T) {
	var o Outages
	expect := func(shard uint32, second int64, want bool) {
		t.Helper()
		if got := o.Observe(shard, time.Unix(second, 0), 2*time.Second); got != want {
			t.Errorf("shard %d at %d s: recent = %v, want %v", shard, second, got, want)
		}
	}
	expect(1, 0, true)
	expect(1, 1, true)
	expect(1, 2, false)
	expect(2, 2, true)
	expect(1, 5, true) // after a gap
	expect(1, 7, false)
	o.End(1)
	expect(1, 7, true)
}
