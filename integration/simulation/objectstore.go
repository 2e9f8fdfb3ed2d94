package simulation

import (
	"bytes"
	"context"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/larder-db/larder/backup"
)

// ObjectStore is a bucket with a replica in another region. Objects reach the replica late and in any order, requests to the replica can be slow,
// hang or fail, and a lifecycle rule deletes old objects from both.
type ObjectStore struct {
	mu      sync.Mutex
	rng     *rand.Rand
	objects map[string]storedObject
	faults  StoreFaults
	lostAt  time.Time // when replication stopped for good; zero while it runs
}

// StoreFaults are the faults of an ObjectStore's replica.
type StoreFaults struct {
	// Lag returns the time that a new object takes to reach the replica. nil means none.
	Lag     func(name string, rng *rand.Rand) time.Duration
	Latency time.Duration // of each request
	Hang    bool          // requests end only when they are cancelled
	Err     error         // requests fail with this error
}

type storedObject struct {
	data                   []byte
	storedAt, replicatedAt time.Time
}

// NewObjectStore returns an empty store without faults.
func NewObjectStore(seed uint64) *ObjectStore {
	return &ObjectStore{rng: rand.New(rand.NewPCG(seed, 0x73746f7265)), objects: map[string]storedObject{}}
}

// SetFaults replaces the faults, for later requests and objects.
func (s *ObjectStore) SetFaults(f StoreFaults) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults = f
}

// LoseOrigin stops replication. The objects in flight never arrive.
func (s *ObjectStore) LoseOrigin() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lostAt = time.Now()
}

// Expire deletes the objects that were stored before a time, as a lifecycle rule does.
func (s *ObjectStore) Expire(before time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.objects, func(_ string, o storedObject) bool { return o.storedAt.Before(before) })
}

// Origin returns the bucket that the source cluster writes to.
func (s *ObjectStore) Origin() backup.Bucket { return storeView{s, false} }

// Replica returns the bucket that a standby cluster reads.
func (s *ObjectStore) Replica() backup.Bucket { return storeView{s, true} }

// storeView implements backup.Bucket.
type storeView struct {
	store     *ObjectStore
	isReplica bool
}

// request applies the faults, and then calls do with the store's lock held.
func (v storeView) request(ctx context.Context, do func() error) error {
	s := v.store
	s.mu.Lock()
	faults := s.faults
	s.mu.Unlock()
	if !v.isReplica {
		faults = StoreFaults{}
	}
	var answered <-chan time.Time
	if !faults.Hang {
		answered = time.After(faults.Latency)
	}
	select {
	case <-answered:
	case <-ctx.Done():
		return ctx.Err()
	}
	if faults.Err != nil {
		return faults.Err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return do()
}

func (v storeView) has(o storedObject) bool {
	until := v.store.lostAt
	if until.IsZero() {
		until = time.Now()
	}
	return !v.isReplica || !o.replicatedAt.After(until)
}

func (v storeView) Describe() string { return "the simulated store" }

func (v storeView) Put(ctx context.Context, name string, data []byte, ifAbsent bool) error {
	s := v.store
	return v.request(ctx, func() error {
		if _, exists := s.objects[name]; exists && ifAbsent {
			return backup.ErrExists
		}
		o := storedObject{bytes.Clone(data), time.Now(), time.Now()}
		if s.faults.Lag != nil {
			o.replicatedAt = o.storedAt.Add(s.faults.Lag(name, s.rng))
		}
		s.objects[name] = o
		return nil
	})
}

func (v storeView) Get(ctx context.Context, name string) (data []byte, err error) {
	err = v.request(ctx, func() error {
		o, exists := v.store.objects[name]
		if !exists || !v.has(o) {
			return backup.ErrNotFound
		}
		data = bytes.Clone(o.data)
		return nil
	})
	return data, err
}

func (v storeView) List(ctx context.Context, prefix, after string) iter.Seq2[backup.Object, error] {
	return func(yield func(backup.Object, error) bool) {
		var list []backup.Object
		err := v.request(ctx, func() error {
			for name, o := range v.store.objects {
				if strings.HasPrefix(name, prefix) && name > after && v.has(o) {
					list = append(list, backup.Object{Name: name, Size: int64(len(o.data)), Stored: o.storedAt})
				}
			}
			return nil
		})
		if err != nil {
			yield(backup.Object{}, err)
			return
		}
		slices.SortFunc(list, func(a, b backup.Object) int { return strings.Compare(a.Name, b.Name) })
		for _, o := range list {
			if !yield(o, nil) {
				return
			}
		}
	}
}

func (v storeView) Delete(ctx context.Context, names ...string) error {
	return v.request(ctx, func() error {
		for _, name := range names {
			delete(v.store.objects, name)
		}
		return nil
	})
}

// hostBucket is a bucket as one process sees it. The goroutines of a killed process run until they have shut down, and could
// archive entries that its disk has lost, so their changes are discarded. Errors would delay the shutdown with retries.
type hostBucket struct {
	backup.Bucket
	host *Host
}

func (b hostBucket) Put(ctx context.Context, name string, data []byte, ifAbsent bool) error {
	if b.host.isDead() {
		return nil
	}
	return b.Bucket.Put(ctx, name, data, ifAbsent)
}

func (b hostBucket) Delete(ctx context.Context, names ...string) error {
	if b.host.isDead() {
		return nil
	}
	return b.Bucket.Delete(ctx, names...)
}
