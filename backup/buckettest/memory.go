// Package buckettest has a bucket in memory for tests, with faults, and what every bucket has to keep to.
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
	"github.com/larder-db/larder/lock"
)

// Fault is what goes wrong with an operation.
type Fault int

// The faults.
const (
	None  Fault = iota
	Fails       // nothing is done
	Late        // it is done, and an error is answered
	Half        // half of an object is read, half of the names are listed; what writes fails
)

// ErrFault is what operations with a fault answer.
var ErrFault = errors.New("a fault of the bucket")

// Memory is a bucket in memory.
type Memory struct {
	// Fault says what goes wrong with the n-th operation, from 0 on; nil: nothing. It is set before the bucket is used.
	Fault func(n int, what string) Fault

	mu struct {
		lock.Leaf
		objects map[string][]byte
		count   int
	}
}

// Describe implements backup.Bucket.
func (m *Memory) Describe() string { return "memory" }

// Objects is a copy of what is there.
func (m *Memory) Objects() map[string][]byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.mu.objects)
}

// Count is how many operations there were.
func (m *Memory) Count() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.count
}

// Of makes a bucket of objects.
func Of(objects map[string][]byte) *Memory {
	m := &Memory{}
	m.mu.objects = maps.Clone(objects)
	return m
}

// do runs an operation with the fault that is due.
func (m *Memory) do(ctx context.Context, what string, run func(half bool) error) error {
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
		fault = m.Fault(m.mu.count, what)
	}
	m.mu.count++
	writes := !strings.HasPrefix(what, "get") && !strings.HasPrefix(what, "list")
	switch {
	case fault == Fails, fault == Half && writes:
		return fmt.Errorf("%w: %s", ErrFault, what)
	case fault == Late:
		_ = run(false)
		return fmt.Errorf("%w: %s", ErrFault, what)
	}
	return run(fault == Half)
}

// Put implements backup.Bucket.
func (m *Memory) Put(ctx context.Context, name string, data []byte, ifAbsent bool) error {
	if err := backup.CheckName(name); err != nil {
		return err
	}
	return m.do(ctx, "put "+name, func(bool) error {
		if _, there := m.mu.objects[name]; there && ifAbsent {
			return backup.ErrExists
		}
		m.mu.objects[name] = bytes.Clone(data)
		return nil
	})
}

// Get implements backup.Bucket.
func (m *Memory) Get(ctx context.Context, name string) (data []byte, err error) {
	err = m.do(ctx, "get "+name, func(half bool) error {
		there, ok := m.mu.objects[name]
		if !ok {
			return backup.ErrNotFound
		}
		if data = bytes.Clone(there); half {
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
		err := m.do(ctx, "list "+prefix, func(half bool) error {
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
	return m.do(ctx, "delete "+strings.Join(names, " "), func(bool) error {
		for _, name := range names {
			delete(m.mu.objects, name)
		}
		return nil
	})
}
