// Package buckettest provides an in-memory backup.Bucket with fault injection, and a conformance test for buckets.
package buckettest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/lock"
)

// Fault is a failure to inject into an operation.
type Fault int

// The faults.
const (
	None  Fault = iota
	Fails       // the operation fails and has no effect
	Late        // the operation takes effect but returns an error
	Half        // Get returns half of the data, List fails halfway, and writes fail
)

// ErrFault is the error of an injected fault.
var ErrFault = errors.New("injected bucket fault")

// Memory is an in-memory backup.Bucket. The zero value is an empty bucket.
type Memory struct {
	// Fault, if set, returns the fault for the n-th operation, counted from 0. op describes the operation, such as "get
	// NAME". Set it before using the bucket.
	Fault func(n int, op string) Fault

	mu struct {
		lock.Leaf
		objects map[string][]byte
		count   int
	}
}

// Describe implements backup.Bucket.
func (m *Memory) Describe() string { return "memory" }

// Objects returns a shallow copy of the stored objects, by name.
func (m *Memory) Objects() map[string][]byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.mu.objects)
}

// Count returns the number of operations so far.
func (m *Memory) Count() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.count
}

// Of returns a bucket that contains the given objects.
func Of(objects map[string][]byte) *Memory {
	m := &Memory{}
	m.mu.objects = maps.Clone(objects)
	return m
}

// runWithFault runs an operation under the lock, injecting the fault that m.Fault selects.
func (m *Memory) runWithFault(ctx context.Context, op string, run func(half bool) error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.objects == nil {
		m.mu.objects = map[string][]byte{}
	}
	fault := None
	if m.Fault != nil {
		fault = m.Fault(m.mu.count, op)
	}
	m.mu.count++
	writes := !strings.HasPrefix(op, "get") && !strings.HasPrefix(op, "list")
	switch {
	case fault == Fails, fault == Half && writes:
		return fmt.Errorf("%w: %s", ErrFault, op)
	case fault == Late:
		_ = run(false)
		return fmt.Errorf("%w: %s", ErrFault, op)
	}
	return run(fault == Half)
}

// Put implements backup.Bucket.
func (m *Memory) Put(ctx context.Context, name string, data []byte, ifAbsent bool) error {
	if err := backup.CheckName(name); err != nil {
		return err
	}
	return m.runWithFault(ctx, "put "+name, func(bool) error {
		if _, exists := m.mu.objects[name]; exists && ifAbsent {
			return backup.ErrExists
		}
		m.mu.objects[name] = bytes.Clone(data)
		return nil
	})
}

// Get implements backup.Bucket.
func (m *Memory) Get(ctx context.Context, name string) (data []byte, err error) {
	err = m.runWithFault(ctx, "get "+name, func(half bool) error {
		stored, ok := m.mu.objects[name]
		if !ok {
			return backup.ErrNotFound
		}
		if data = bytes.Clone(stored); half {
			data = data[:len(data)/2]
		}
		return nil
	})
	return data, err
}

// List implements backup.Bucket.
func (m *Memory) List(ctx context.Context, prefix, after string) iter.Seq2[backup.Object, error] {
	return func(yield func(backup.Object, error) bool) {
		var list []backup.Object
		halved := false
		err := m.runWithFault(ctx, "list "+prefix, func(half bool) error {
			for name, data := range m.mu.objects {
				if strings.HasPrefix(name, prefix) && name > after {
					list = append(list, backup.Object{Name: name, Size: int64(len(data))})
				}
			}
			slices.SortFunc(list, func(a, b backup.Object) int { return strings.Compare(a.Name, b.Name) })
			if halved = half; half {
				list = list[:len(list)/2]
			}
			return nil
		})
		for _, o := range list {
			if !yield(o, nil) {
				return
			}
		}
		if halved && err == nil {
			err = ErrFault
		}
		if err != nil {
			yield(backup.Object{}, err)
		}
	}
}

// Delete implements backup.Bucket.
func (m *Memory) Delete(ctx context.Context, names ...string) error {
	return m.runWithFault(ctx, "delete "+strings.Join(names, " "), func(bool) error {
		for _, name := range names {
			delete(m.mu.objects, name)
		}
		return nil
	})
}
