//go:build lockorder

package lock

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// inSimulatedTime runs f in a bubble, with locks that wait on a condition.
func inSimulatedTime(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	simulated = true
	defer func() { simulated = false }()
	synctest.Test(t, f)
}

func TestTimeGoesOnWhileALockIsWaitedFor(t *testing.T) {
	var (
		leaf Leaf
		out  Mutex[outer]
		in   RWMutex[inner]
	)
	for name, c := range map[string]struct{ holder, waiter sync.Locker }{
		"a leaf":                  {&leaf, &leaf},
		"a mutex":                 {&out, &out},
		"a writer after a writer": {&in, &in},
		"a writer after a reader": {reader{&in}, &in},
		"a reader after a writer": {&in, reader{&in}},
	} {
		t.Run(name, func(t *testing.T) {
			inSimulatedTime(t, func(t *testing.T) {
				c.holder.Lock()
				began, waited := time.Now(), make(chan time.Duration)
				go func() {
					c.waiter.Lock()
					defer c.waiter.Unlock()
					waited <- time.Since(began)
				}()
				time.Sleep(time.Hour)
				c.holder.Unlock()
				if d := <-waited; d != time.Hour {
					t.Errorf("it was waited for %v", d)
				}
			})
		})
	}
}

// Readers that overlap without end keep no writer out, nor do writers keep readers out.
func TestNobodyStarvesInSimulatedTime(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		var (
			l   RWMutex[inner]
			all sync.WaitGroup
		)
		end := time.Now().Add(time.Minute)
		for i, who := range []sync.Locker{reader{&l}, reader{&l}, reader{&l}, &l, &l} {
			all.Go(func() {
				turns := 0
				for ; time.Now().Before(end); turns++ {
					who.Lock()
					time.Sleep(time.Duration(7+i) * time.Millisecond)
					who.Unlock()
				}
				if turns < 1000 {
					t.Errorf("goroutine %d had %d turns", i, turns)
				}
			})
		}
		all.Wait()
	})
}

func TestSimulatedLocksExclude(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		var (
			l   RWMutex[inner]
			all sync.WaitGroup
			sum int
		)
		for range 8 {
			all.Go(func() {
				for range 1000 {
					l.RLock()
					before := sum
					l.RUnlock()
					l.Lock()
					sum++
					if sum <= before {
						t.Error("a sum has become smaller")
					}
					l.Unlock()
				}
			})
		}
		all.Wait()
		if sum != 8000 {
			t.Errorf("of 8000 additions %d are left", sum)
		}
		l.RLock()
		if l.TryLock() {
			t.Error("a writer comes in beside a reader")
		}
		l.RUnlock()
		if !l.TryLock() {
			t.Fatal("a free lock cannot be had")
		}
		if l.TryRLock() {
			t.Error("a reader comes in beside a writer")
		}
		l.Unlock()
	})
}
