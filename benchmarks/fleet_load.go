package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
)

const (
	fleetKeys       = 10_000
	fleetValueBytes = 200
	fleetWriteShare = 0.2

	// fleetWindow is the resolution of a load's results.
	fleetWindow = 500 * time.Millisecond
	// Service is full in a window if fullServiceShare of its requests have succeeded within promptReply.
	fullServiceShare = 0.99
	promptReply      = time.Second
)

// fleet is a set of go-redis pools, each of which stands for an application process.
type fleet struct {
	target   *fleetTarget
	ctx      context.Context
	cancel   context.CancelFunc
	pools    []*redis.Client
	poolSize int
	keys     []string
	value    []byte
	dials    atomic.Int64

	gcPercent int // to restore
}

// newFleet returns pools that have no connections yet. Each connection goes to a random server, as through a load balancer.
func (t *fleetTarget) newFleet(pools, poolSize int) *fleet {
	logging.Disable()
	// The load generator shares its cores with the servers, and scanning thousands of stacks would delay its requests.
	f := &fleet{target: t, poolSize: poolSize, value: make([]byte, fleetValueBytes), gcPercent: debug.SetGCPercent(400)}
	f.ctx, f.cancel = context.WithCancel(t.b.ctx)
	randomize(rand.New(rand.NewPCG(1, 2)), f.value)
	for i := range fleetKeys {
		f.keys = append(f.keys, string(keyOf(i)))
	}
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		f.dials.Add(1)
		return (&tls.Dialer{Config: t.trust}).DialContext(ctx, network, t.tlsAddrs[rand.N(len(t.tlsAddrs))])
	}
	for range pools {
		f.pools = append(f.pools, redis.NewClient(&redis.Options{Addr: t.tlsAddrs[0], Dialer: dial, PoolSize: poolSize, ReadBufferSize: 4096, WriteBufferSize: 4096}))
	}
	return f
}

// close ends all requests, and closes the connections. It may be called repeatedly.
func (f *fleet) close() {
	f.cancel()
	for _, pool := range f.pools {
		_ = pool.Close() // fails if it is closed already
	}
	debug.SetGCPercent(f.gcPercent)
}

// request sends a GET or a SET, with go-redis's retries.
func (f *fleet) request(pool *redis.Client) error {
	key := f.keys[rand.N(len(f.keys))]
	if rand.Float64() < fleetWriteShare {
		return pool.Set(f.ctx, key, f.value, 0).Err()
	}
	return pool.Get(f.ctx, key).Err()
}

// connectAll opens one connection per pool, a few at a time and without the servers' quota.
func (f *fleet) connectAll() error {
	t := f.target
	if err := t.limitCPUs(0); err != nil {
		return err
	}
	errs := make([]error, 8)
	var workers sync.WaitGroup
	for w := range errs {
		workers.Go(func() {
			for i := w; i < len(f.pools) && errs[w] == nil; i += len(errs) {
				errs[w] = f.request(f.pools[i])
			}
		})
	}
	workers.Wait()
	return errors.Join(cmp.Or(errs...), t.limitCPUs(t.cpus))
}

// saturate keeps one request per pool in flight, and returns the successful requests per second after a warm-up. It closes
// the fleet.
func (f *fleet) saturate(warmUp, length time.Duration) float64 {
	var succeeded atomic.Int64
	clients := make([]*loopClient, len(f.pools))
	for i, pool := range f.pools {
		clients[i] = &loopClient{send: func(int) error {
			err := f.request(pool)
			if err == nil {
				succeeded.Add(1)
			}
			return err
		}}
	}
	defer startLoop(f.ctx, clients).stop()
	defer f.close()
	_ = f.target.b.sleep(warmUp) // the caller checks the context
	before, began := succeeded.Load(), time.Now()
	_ = f.target.b.sleep(length)
	return float64(succeeded.Load()-before) / time.Since(began).Seconds()
}

// serveAll repeats a request in every pool until it succeeds, and returns the number of pools in which none did within the timeout.
func (f *fleet) serveAll(timeout time.Duration) int {
	ctx, cancel := context.WithTimeout(f.ctx, timeout)
	defer cancel()
	var unserved atomic.Int64
	var workers sync.WaitGroup
	for _, pool := range f.pools {
		workers.Go(func() {
			for pool.Get(ctx, f.keys[0]).Err() != nil {
				select {
				case <-ctx.Done():
					unserved.Add(1)
					return
				case <-time.After(100 * time.Millisecond):
				}
			}
		})
	}
	workers.Wait()
	return int(unserved.Load())
}

// fleetLoad offers requests to random pools on a fixed schedule. An application has as many workers as connections, and queues as
// many requests again. Further requests fail at once.
type fleetLoad struct {
	fleet     *fleet
	began     time.Time
	scheduled time.Duration        // the end of the load that has been offered
	queues    []chan time.Duration // the scheduled times of each pool's waiting requests
	workers   sync.WaitGroup

	mu struct {
		sync.Mutex
		windows []fleetCounts
	}
}

// fleetCounts holds the events of one or more windows.
type fleetCounts struct {
	offered   int64 // requests that were scheduled
	prompt    int64 // those of them that have succeeded within promptReply
	succeeded int64 // requests of any window that have ended successfully
	dials     int64
}

func (f *fleet) startLoad() *fleetLoad {
	l := &fleetLoad{fleet: f, began: time.Now()}
	for _, pool := range f.pools {
		queue := make(chan time.Duration, f.poolSize)
		l.queues = append(l.queues, queue)
		for range f.poolSize {
			l.workers.Go(func() {
				for due := range queue {
					if f.request(pool) == nil {
						l.recordSuccess(due, time.Since(l.began))
					}
				}
			})
		}
	}
	return l
}

// stop ends the load, and closes its fleet.
func (l *fleetLoad) stop() {
	for _, queue := range l.queues {
		close(queue)
	}
	l.fleet.close()
	l.workers.Wait()
}

// elapsed returns the length of the load that has been offered.
func (l *fleetLoad) elapsed() time.Duration { return l.scheduled }

// windowAt returns the counts of the window that contains a time. The caller holds mu.
func (l *fleetLoad) windowAt(at time.Duration) *fleetCounts {
	for int(at/fleetWindow) >= len(l.mu.windows) {
		l.mu.windows = append(l.mu.windows, fleetCounts{})
	}
	return &l.mu.windows[at/fleetWindow]
}

func (l *fleetLoad) recordSuccess(due, now time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.windowAt(now).succeeded++
	if now-due <= promptReply {
		l.windowAt(due).prompt++
	}
}

// offer extends the schedule by a number of requests per second, and returns at its end. length is rounded up to whole windows.
func (l *fleetLoad) offer(rate float64, length time.Duration) {
	perWindow := max(int64(rate*fleetWindow.Seconds()), 1)
	for end := l.scheduled + length; l.scheduled < end; l.scheduled += fleetWindow {
		for i := int64(0); i < perWindow && l.fleet.ctx.Err() == nil; i++ {
			due := l.scheduled + fleetWindow*time.Duration(i)/time.Duration(perWindow)
			if early := due - time.Since(l.began); early > 0 {
				time.Sleep(early + time.Millisecond)
			}
			select {
			case l.queues[rand.N(len(l.queues))] <- due:
			default:
			}
		}
		l.mu.Lock()
		w := l.windowAt(l.scheduled)
		w.offered, w.dials = perWindow, l.fleet.dials.Swap(0)
		l.mu.Unlock()
	}
}

// total sums the windows from one time up to another.
func (l *fleetLoad) total(from, to time.Duration) (sum fleetCounts) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for at := from; at < to; at += fleetWindow {
		w := l.windowAt(at)
		sum = fleetCounts{sum.offered + w.offered, sum.prompt + w.prompt, sum.succeeded + w.succeeded, sum.dials + w.dials}
	}
	return sum
}

// fullService returns the latest span of full service that begins at or after from. It ends with the last window whose
// results are final, and is empty if service was not full there.
func (l *fleetLoad) fullService(from time.Duration) (since, until time.Duration) {
	since, until = from, max(from, l.scheduled-promptReply)
	for at := from; at < until; at += fleetWindow {
		if w := l.total(at, at+fleetWindow); float64(w.prompt) < fullServiceShare*float64(w.offered) {
			since = at + fleetWindow
		}
	}
	return since, until
}

func (l *fleetLoad) printTimeline(name string) {
	for at := time.Duration(0); at < l.scheduled; at += fleetWindow {
		w := l.total(at, at+fleetWindow)
		fmt.Fprintf(os.Stderr, "%s %4.1f s: offered %d, prompt %d, succeeded %d, dials %d\n", name, at.Seconds(), w.offered, w.prompt, w.succeeded, w.dials)
	}
}
