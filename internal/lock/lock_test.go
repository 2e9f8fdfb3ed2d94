//go:build lockorder

package lock

import (
	"strings"
	"sync"
	"testing"
)

type (
	outer   struct{}
	inner   struct{}
	foreign struct{}
	stray   struct{}
)

var (
	_ = Order(outer{}, inner{})
	_ = Order(foreign{})
)

// reader takes the lock for reading.
type reader struct{ l *RWMutex[inner] }

func (r reader) Lock()   { r.l.RLock() }
func (r reader) Unlock() { r.l.RUnlock() }

// reports runs f, and returns what the check says meanwhile: each report unwinds it, as the end of the process would.
func reports(t *testing.T, f func()) (report string) {
	t.Helper()
	type end struct{}
	before := fail
	fail = func(r string) {
		report = r
		panic(end{})
	}
	defer func() {
		fail = before
		if r := recover(); r != nil {
			if _, ours := r.(end); !ours {
				panic(r)
			}
		}
	}()
	f()
	return report
}

func TestWhatKeepsToTheOrderIsSilent(t *testing.T) {
	var (
		out  Mutex[outer]
		in   RWMutex[inner]
		leaf Leaf
	)
	report := reports(t, func() {
		for range 2 {
			out.Lock()
			in.RLock()
			leaf.Lock()
			out.Unlock() // in any order
			leaf.Unlock()
			in.RUnlock()
		}
		in.Lock()
		if !out.TryLock() { // it waits for nobody
			t.Error("a free lock cannot be had")
		}
		in.Unlock()
		out.Unlock()
	})
	if report != "" {
		t.Error(report)
	}
}

func TestWhatIsReported(t *testing.T) {
	var (
		out     Mutex[outer]
		in      RWMutex[inner]
		second  RWMutex[inner]
		another Mutex[foreign]
		leaf    Leaf
		other   Leaf
	)
	for _, c := range []struct {
		name, says string
		do         func(hold func(sync.Locker))
	}{
		{"a reversed order", "lock.outer is taken under lock.inner", func(hold func(sync.Locker)) { hold(&in); hold(&out) }},
		{"reversed for reading", "lock.outer is taken under lock.inner", func(hold func(sync.Locker)) { hold(reader{&in}); hold(&out) }},
		{"a leaf held", "while the goroutine holds a leaf", func(hold func(sync.Locker)) { hold(&leaf); hold(&out) }},
		{"two leaves", "while the goroutine holds a leaf", func(hold func(sync.Locker)) { hold(&leaf); hold(&other) }},
		{"a second read lock", "lock.inner is taken while the same goroutine holds it", func(hold func(sync.Locker)) { hold(reader{&in}); hold(reader{&in}) }},
		{"another of the class", "or another of its class", func(hold func(sync.Locker)) { hold(&in); hold(&second) }},
		{"packages that contradict each other", "lock.inner under lock.foreign", func(hold func(sync.Locker)) {
			func() {
				another.Lock()
				defer another.Unlock()
				in.Lock()
				defer in.Unlock()
			}()
			hold(&out) // outer, inner: written; foreign, inner: seen
			hold(&in)
			hold(&another)
		}},
		{"what is not held", "does not hold it", func(func(sync.Locker)) { leaf.Unlock() }},
	} {
		t.Run(c.name, func(t *testing.T) {
			var held []sync.Locker
			report := reports(t, func() {
				c.do(func(l sync.Locker) {
					l.Lock()
					held = append(held, l)
				})
			})
			if !strings.Contains(report, c.says) || !strings.Contains(report, "lock_test.go") {
				t.Errorf("the check says %q", report)
			}
			for _, l := range held {
				l.Unlock()
			}
		})
	}
}

func TestClassesAreInOneOrder(t *testing.T) {
	for name, do := range map[string]func(){
		"in no order":   func() { new(Mutex[stray]).Lock() },
		"in two orders": func() { Order(outer{}) },
	} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("a class %s is taken for one that is in order", name)
				}
			}()
			do()
		}()
	}
}

// Tests that count what a command allocates hold in the checked build too.
func TestTakingALockAllocatesNothing(t *testing.T) {
	var (
		out  Mutex[outer]
		leaf Leaf
	)
	allocations := testing.AllocsPerRun(100, func() {
		out.Lock()
		defer out.Unlock()
		leaf.Lock()
		defer leaf.Unlock()
	})
	if allocations > 0 {
		t.Errorf("%v allocations", allocations)
	}
}

// TestPlacesOfGoroutinesAreUsedAgain is for the race detector, which must not see a race between those who come and go.
func TestPlacesOfGoroutinesAreUsedAgain(t *testing.T) {
	for range 100 {
		var (
			all  sync.WaitGroup
			lock [8]Leaf
		)
		for i := range lock {
			all.Go(func() {
				lock[i].Lock()
				defer lock[i].Unlock()
			})
		}
		all.Wait()
	}
}
