package budget

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestBudgetsShareAPool(t *testing.T) {
	var pool Pool
	pool.SetLimit(10 * reserveStep)
	a, b := New(&pool, time.Time{}, nil), New(&pool, time.Time{}, nil)
	if err := a.Grow(8 * reserveStep); err != nil {
		t.Fatal(err)
	}
	if err := b.Grow(3 * reserveStep); !errors.Is(err, ErrMemory) || b.Used() != 0 || pool.Used() != 8*reserveStep {
		t.Fatalf("got the error %v, and %d and %d bytes in use; want ErrMemory without an effect", err, b.Used(), pool.Used())
	}
	a.Shrink(7 * reserveStep)
	if err := b.Grow(8 * reserveStep); err != nil {
		t.Fatalf("after Shrink: %v", err)
	}
	a.Release()
	b.Release()
	if pool.Used() != 0 {
		t.Fatalf("the pool has %d bytes in use, want 0", pool.Used())
	}
}

func TestBudgetsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		done := make(chan struct{})
		budgets := map[string]*Budget{"deadline": New(nil, time.Now().Add(time.Second), nil), "cancel": New(nil, time.Time{}, done), "end": {}}
		budgets["end"].EndWith(done)
		for name, b := range budgets {
			if err := errors.Join(b.Check(), b.Grow(1<<30)); err != nil {
				t.Errorf("%s: got %v before the end", name, err)
			}
		}
		time.Sleep(time.Second)
		close(done)
		for name, b := range budgets {
			var err error
			for i := 0; i < ticksPerCheck && err == nil; i++ {
				err = b.Tick()
			}
			if !errors.Is(err, ErrTimeout) {
				t.Errorf("%s: got %v, want %v", name, err, ErrTimeout)
			}
		}
	})
}
