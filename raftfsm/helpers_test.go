package raftfsm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/goleak"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/snapshot"
)

func TestMain(m *testing.M) {
	lock.Simulate()
	goleak.VerifyTestMain(m)
}

// fakeDisk holds the state of a fakeEngine that survives a restart.
type fakeDisk struct {
	mu            sync.Mutex
	ok            bool
	index, term   uint64
	configuration []byte
	configIndex   uint64
	state         []string
	clock         int64
}

// fakeEngine is a state machine whose state is the list of applied commands. It replies to each command with the length
// of that list.
type fakeEngine struct {
	disk *fakeDisk

	mu        sync.Mutex
	state     []string
	applied   uint64
	clock     int64
	calls     []applyCall
	open      int // checkpoints begun, neither committed nor cancelled
	cancelled int // checkpoints cancelled

	onApply    func(index uint64, b *engine.Batch) error // called before Apply changes anything
	onPrefetch func(entry []byte)
	onCommit   func(c *fakeCheckpoint) error
	onInstall  func() error
	installs   int
	events     *trace
}

type applyCall struct {
	index     uint64
	withBatch bool
}

func openFakeEngine(disk *fakeDisk) *fakeEngine {
	return &fakeEngine{disk: disk, state: slices.Clone(disk.state), applied: disk.index, clock: disk.clock, events: &trace{}}
}

func (e *fakeEngine) Apply(index, _ uint64, entry []byte, b *engine.Batch) error {
	if e.onApply != nil {
		if err := e.onApply(index, b); err != nil {
			return err
		}
	}
	h, commands, err := engine.DecodeHeader(entry)
	if err != nil {
		return err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if index <= e.applied {
		return fmt.Errorf("entry %d is applied again after %d", index, e.applied)
	}
	e.clock = max(e.clock, h.Clock)
	for i := 0; len(commands) > 0; i++ {
		var args [][]byte
		if _, args, commands, err = engine.NextCommand(commands, nil); err != nil {
			return err
		}
		e.state = append(e.state, string(bytes.Join(args, []byte(" "))))
		if b != nil {
			b.Replies.Begin(i).Int(int64(len(e.state)))
			b.Replies.End(i)
		}
	}
	e.applied = index
	e.calls = append(e.calls, applyCall{index, b != nil})
	return nil
}

func (e *fakeEngine) WarmTogether([][]byte) int { return 1 }

func (e *fakeEngine) Prefetch(entry []byte) {
	if e.onPrefetch != nil {
		e.onPrefetch(entry)
	}
}

func (*fakeEngine) Warm([]byte, func()) {}

func (e *fakeEngine) AppliedIndex() uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.applied
}

func (e *fakeEngine) Clock() int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.clock
}

func (e *fakeEngine) Durable() (index, term uint64, configuration []byte, configurationIndex uint64, ok bool) {
	d := e.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.index, d.term, d.configuration, d.configIndex, d.ok
}

func (e *fakeEngine) BeginCheckpoint() (Checkpoint, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.open > 0 {
		return nil, errors.New("a checkpoint is in progress")
	}
	e.open++
	e.events.add("begin")
	return &fakeCheckpoint{engine: e, state: slices.Clone(e.state), applied: e.applied, clock: e.clock,
		interrupted: make(chan struct{})}, nil
}

// PinCheckpoint and Stage use the real snapshot format, with one record per command.
func (e *fakeEngine) PinCheckpoint() (PinnedCheckpoint, error) {
	d := e.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.ok {
		return nil, errors.New("no checkpoint")
	}
	return &fakePinned{snapshot.Header{Shard: 7, Index: d.index, Term: d.term, Configuration: d.configuration,
		ConfigurationIndex: d.configIndex, Seed: uint64(d.clock)}, slices.Clone(d.state)}, nil
}

func (e *fakeEngine) Stage(from io.Reader) (StagedCheckpoint, error) {
	r, err := snapshot.NewReader(from)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	s := &fakeStaged{engine: e, header: r.Header()}
	for {
		_, value, err := r.Next()
		if errors.Is(err, io.EOF) {
			return s, nil
		}
		if err != nil {
			return nil, err
		}
		s.state = append(s.state, string(value))
	}
}

type fakePinned struct {
	header snapshot.Header
	state  []string
}

func (p *fakePinned) Header() snapshot.Header { return p.header }

func (p *fakePinned) Write(to io.Writer) (snapshot.Totals, error) {
	w, err := snapshot.NewWriter(to, p.header)
	for i := 0; err == nil && i < len(p.state); i++ {
		err = w.Add(nil, []byte(p.state[i]))
	}
	if err != nil {
		return snapshot.Totals{}, err
	}
	return w.Close()
}

func (p *fakePinned) WriteCompact(to io.Writer) (snapshot.Totals, error) { return p.Write(to) }

func (p *fakePinned) WriteWithoutKeys(to io.Writer) (snapshot.Totals, error) { return p.Write(to) }

func (p *fakePinned) Close() error { return nil }

type fakeStaged struct {
	engine *fakeEngine
	header snapshot.Header
	state  []string
}

func (s *fakeStaged) Header() snapshot.Header { return s.header }
func (s *fakeStaged) Discard() error          { return nil }

func (s *fakeStaged) Install(context.Context) error {
	e, d := s.engine, s.engine.disk
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.open > 0 {
		return errors.New("a checkpoint is in progress")
	}
	if e.onInstall != nil {
		if err := e.onInstall(); err != nil {
			return err
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	h := s.header
	d.ok, d.index, d.term, d.configuration, d.configIndex = true, h.Index, h.Term, h.Configuration, h.ConfigurationIndex
	d.state, d.clock = s.state, int64(h.Seed)
	e.state, e.applied, e.clock = slices.Clone(s.state), h.Index, d.clock
	e.installs++
	e.events.add("install")
	return nil
}

func (e *fakeEngine) installed() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.installs
}

func (e *fakeEngine) commands() []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.state)
}

func (e *fakeEngine) appliedCalls() []applyCall {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.calls)
}

type fakeCheckpoint struct {
	engine  *fakeEngine
	state   []string
	applied uint64
	clock   int64
	ended   bool

	interrupted chan struct{}
	interrupt   sync.Once
}

func (c *fakeCheckpoint) Interrupt() { c.interrupt.Do(func() { close(c.interrupted) }) }

func (c *fakeCheckpoint) Commit(index, term uint64, configuration []byte, configurationIndex uint64) error {
	e := c.engine
	if e.onCommit != nil {
		if err := e.onCommit(c); err != nil {
			return err
		}
	}
	e.disk.mu.Lock()
	defer e.disk.mu.Unlock()
	d := e.disk
	d.ok, d.index, d.term, d.configuration, d.configIndex = true, index, term, configuration, configurationIndex
	d.state, d.clock = c.state, c.clock
	e.events.add("commit")
	c.end(false)
	return nil
}

func (c *fakeCheckpoint) Cancel() { c.end(true) }

func (c *fakeCheckpoint) end(cancelled bool) {
	c.engine.mu.Lock()
	defer c.engine.mu.Unlock()
	if c.ended {
		return
	}
	c.ended = true
	c.engine.open--
	if cancelled {
		c.engine.cancelled++
	}
}

// trace records events in order.
type trace struct {
	mu     sync.Mutex
	events []string
}

func (t *trace) add(e string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.events = append(t.events, e)
}

func (t *trace) take() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.events
	t.events = nil
	return e
}

// memoryLog implements Log with Raft's in-memory store. Like the real log, it copies the entries that it stores.
type memoryLog struct {
	*raft.InmemStore
	events  *trace
	onStore func([]*raft.Log) error
}

func newMemoryLog() *memoryLog { return &memoryLog{InmemStore: raft.NewInmemStore(), events: &trace{}} }

func (m *memoryLog) StoreLog(l *raft.Log) error { return m.StoreLogs([]*raft.Log{l}) }

func (m *memoryLog) StoreLogs(logs []*raft.Log) error {
	if m.onStore != nil {
		if err := m.onStore(logs); err != nil {
			return err
		}
	}
	copies := make([]*raft.Log, len(logs))
	for i, l := range logs {
		c := *l
		c.Data = slices.Clone(l.Data)
		copies[i] = &c
	}
	m.events.add("store")
	return m.InmemStore.StoreLogs(copies)
}

func (m *memoryLog) WriteLogs(logs []*raft.Log) (func() error, error) { return nil, m.StoreLogs(logs) }

func (m *memoryLog) GetHead(index uint64, l *raft.Log) error { return m.GetLog(index, l) }

func (m *memoryLog) GetSmallLog(index uint64, _ int, l *raft.Log) (complete bool, err error) {
	return true, m.GetLog(index, l)
}

func (m *memoryLog) Span(after uint64, _ int, _ int64) uint64 { return after + stepLowWater }

func (m *memoryLog) Term(index uint64) (uint64, error) {
	var l raft.Log
	err := m.GetLog(index, &l)
	return l.Term, err
}

// A memoryLog is never damaged.
func (m *memoryLog) NotifyDamage(func())                                  {}
func (m *memoryLog) NextDamaged(uint64) (first, last uint64, cause error) { return 0, 0, nil }
func (m *memoryLog) Repair([]*raft.Log) (int, error)                      { return 0, nil }

func (m *memoryLog) CutBelow(index uint64) error {
	m.events.add(fmt.Sprintf("cut below %d", index))
	first, _ := m.FirstIndex()
	if first == 0 || index <= first {
		return nil
	}
	return m.InmemStore.DeleteRange(first, index-1)
}

func (m *memoryLog) Reset(index, term uint64) error {
	m.events.add(fmt.Sprintf("reset at %d term %d", index, term))
	m.InmemStore = raft.NewInmemStore()
	return m.InmemStore.StoreLog(&raft.Log{Index: index, Term: term, Type: raft.LogNoop})
}

func (m *memoryLog) Bytes() int64 { return m.BytesBelow(1 << 62) }

func (m *memoryLog) BytesBelow(index uint64) (bytes int64) {
	first, _ := m.FirstIndex()
	last, _ := m.LastIndex()
	for i := max(first, 1); i < min(index, last+1); i++ {
		var l raft.Log
		if m.GetLog(i, &l) == nil {
			bytes += int64(len(l.Data))
		}
	}
	return bytes
}

func (m *memoryLog) Behind(index uint64, bytes int64) uint64 {
	first, _ := m.FirstIndex()
	for i := index; i > first; i-- {
		var l raft.Log
		if m.GetLog(i, &l) != nil {
			return i
		}
		if bytes -= int64(len(l.Data)); bytes < 0 {
			return i
		}
	}
	return min(first, index)
}

// node is a test replica, including the state that survives its restart.
type node struct {
	t      testing.TB
	disk   *fakeDisk
	log    *memoryLog
	stable *MemoryStable
	engine *fakeEngine
	group  *Group
	dialed atomic.Pointer[Group] // group, for the other replicas' goroutines
	opts   Options
	fatal  atomic.Pointer[error]
}

// testTimeout bounds waits for events that must happen. Reaching it fails the test.
const testTimeout = 90 * time.Second

var shortTimeouts = Timeouts{Heartbeat: 60 * time.Millisecond, Lease: 40 * time.Millisecond, Commit: 5 * time.Millisecond,
	Stuck: 20 * time.Millisecond}

// longTimeouts are for tests that must pass without any Raft timeout firing.
var longTimeouts = Timeouts{Heartbeat: time.Hour, Lease: time.Hour / 2, Stuck: 10 * time.Millisecond, Proposal: time.Hour}

func newNode(t testing.TB, id string) *node {
	n := &node{t: t, disk: &fakeDisk{}, log: newMemoryLog(), stable: NewMemoryStable()}
	n.opts = Options{
		ID:        raft.ServerID(id),
		Group:     7,
		Opening:   99,
		Bootstrap: []raft.Server{{ID: raft.ServerID(id), Address: raft.ServerAddress(id)}},
		Clock:     time.Now,
		Random:    func() uint64 { return 4 },
		Timeouts:  longTimeouts,
		Fatal:     func(err error) { n.fatal.Store(&err) },
	}
	n.resetProcess()
	return n
}

// resetProcess gives the node a new engine and transport, as after a process restart.
func (n *node) resetProcess() {
	n.engine = openFakeEngine(n.disk)
	n.log.events = n.engine.events
	n.opts.Opening++
	n.opts.Engine, n.opts.Log, n.opts.Stable = n.engine, n.log, n.stable.Group(7)
	n.opts.Transport = NewLoopback(raft.ServerAddress(n.opts.ID))
	n.opts.Sync = func() error { n.engine.events.add("sync"); return nil }
}

func (n *node) tryOpen() error {
	g, err := Open(n.opts)
	n.group = g
	n.dialed.Store(g)
	return err
}

func (n *node) open() *node {
	n.t.Helper()
	if err := n.tryOpen(); err != nil {
		n.t.Fatal(err)
	}
	return n
}

func (n *node) ready() *node {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	if err := n.group.WaitReady(ctx); err != nil {
		n.t.Fatal(err)
	}
	return n
}

func (n *node) close() *node {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	if err := n.group.Close(ctx); err != nil {
		n.t.Fatal(err)
	}
	return n
}

// outcome tracks the result of a proposal.
type outcome struct {
	p         *Proposal
	replies   *replyRecorder
	done      chan error
	doneCalls atomic.Int32
}

var setCommand = &command.Command{Name: "SET"}

func (n *node) propose(commands ...string) *outcome {
	o := &outcome{done: make(chan error, 4), replies: &replyRecorder{}}
	b := &engine.Batch{Replies: o.replies}
	for _, c := range commands {
		b.AddWrite(setCommand, 0, [][]byte{[]byte(c)})
	}
	o.p = &Proposal{Batch: b, Done: func(p *Proposal, err error) {
		o.doneCalls.Add(1)
		o.replies.freeze()
		o.done <- err
	}}
	n.group.Propose(o.p)
	return o
}

func (o *outcome) wait(t testing.TB) error {
	t.Helper()
	select {
	case err := <-o.done:
		return err
	case <-time.After(testTimeout):
		t.Fatal("timed out waiting for the proposal")
		return nil
	}
}

// replyRecorder records a batch's replies, and counts those that arrive after Done.
type replyRecorder struct {
	reply.Writer
	mu     sync.Mutex
	ints   []int64
	late   int
	frozen bool
}

func (r *replyRecorder) Begin(int) reply.Writer { return r }
func (r *replyRecorder) End(int)                {}

func (r *replyRecorder) Int(n int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.frozen {
		r.late++
		return
	}
	r.ints = append(r.ints, n)
}

func (r *replyRecorder) freeze() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.frozen = true
}

// eventually polls ok until it returns true, and fails the test after testTimeout.
func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	deadline := time.Now().Add(testTimeout)
	for !ok() {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for: %s", what)
		}
		time.Sleep(time.Millisecond)
	}
}

// newIdleGroup returns a group that has no goroutines, and the options of a node where o has none.
func newIdleGroup(t *testing.T, o Options) *Group {
	defaults := newNode(t, "a").opts
	orDefault(&o.ID, defaults.ID)
	orDefault(&o.Engine, defaults.Engine)
	orDefault(&o.Log, defaults.Log)
	orDefault(&o.Stable, defaults.Stable)
	orDefault(&o.Transport, defaults.Transport)
	orDefault(&o.Sync, defaults.Sync)
	orDefault(&o.Clock, defaults.Clock)
	orDefault(&o.Fatal, func(err error) { t.Error(err) })
	o.EnsureDefaults()
	g := newGroup(o)
	if _, err := g.setUpLeases(); err != nil {
		t.Fatal(err)
	}
	g.setUpWatch()
	return g
}

// newIdleInstance returns the running instance of an idle group. The test takes the place of Raft, which is a follower without a
// configuration, and has a log and a state machine of its own.
func newIdleInstance(t *testing.T, o Options) *instance {
	g := newIdleGroup(t, o)
	i, err := g.newInstance(nil)
	must(t, err)
	unused := raft.NewInmemStore()
	i.raft, err = raft.NewRaft(g.opts.raftConfig(), &raft.MockFSM{}, unused, unused, raft.NewInmemSnapshotStore(), NewLoopback("a"))
	must(t, err)
	t.Cleanup(func() { must(t, i.stop().Error()) })
	i.fsm.lastDelivered.Store(i.fsm.appliedIndex)
	g.running.Store(i)
	return i
}
