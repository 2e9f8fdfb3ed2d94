package history

import (
	"context"
	"regexp"
	"sync"
	"time"
)

// sample is a node's reply to one poll.
type sample struct {
	node       int
	conn       int           // changes whenever the node's process may have ended
	start, end time.Duration // of the poll
	replicas   map[shardID]replicaSample
}

type shardID int64

// replicaSample is the state of a node's replica of one shard.
type replicaSample struct {
	leads               bool
	term                int64
	applied, checkpoint int64 // log indexes
}

const (
	pollInterval = 100 * time.Millisecond
	pollTimeout  = 10 * time.Second
)

// Watch polls all nodes, so that the checks know when leaders have changed and nodes have failed. It returns after the first poll of
// each node, and stop returns after the last. Operations outside that time are exempt from the rules that need this knowledge.
func (h *History) Watch(system System) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var watchers sync.WaitGroup
	for node := range system.NodeCount() {
		w := &watcher{history: h, system: system, node: node}
		w.poll()
		watchers.Go(func() { w.run(ctx) })
	}
	return func() {
		cancel()
		watchers.Wait()
	}
}

// watcher polls one node. It keeps its connection, so that it notices even the quickest restart.
type watcher struct {
	history   *History
	system    System
	node      int
	conn      Conn
	connCount int
}

func (w *watcher) run(ctx context.Context) {
	defer w.disconnect()
	for stopped := false; !stopped; w.poll() {
		select {
		case <-ctx.Done():
			stopped = true
		case <-time.After(pollInterval):
		}
	}
}

func (w *watcher) disconnect() {
	if w.conn != nil {
		_ = w.conn.Close()
		w.conn = nil
	}
}

func (w *watcher) poll() {
	if w.conn == nil {
		conn, err := w.system.Dial(w.node)
		if err != nil {
			return
		}
		w.conn = conn
		w.connCount++
	}
	start := w.history.Now()
	replies, err := w.conn.Do(pollTimeout, []string{"INFO", "larder"})
	if err != nil || replies[0].IsError() {
		w.disconnect()
		return
	}
	w.history.addSample(sample{node: w.node, conn: w.connCount, start: start, end: w.history.Now(), replicas: parseReplicas(replies[0].Text)})
}

var replicaLine = regexp.MustCompile(`\nshard(\d+):state=([^,]*),term=(\d+),applied_index=(\d+),checkpoint_index=(\d+)`)

// parseReplicas returns the replicas that a reply to INFO lists.
func parseReplicas(info string) map[shardID]replicaSample {
	replicas := map[shardID]replicaSample{}
	for _, m := range replicaLine.FindAllStringSubmatch(info, -1) {
		replicas[shardID(parseInt(m[1]))] = replicaSample{leads: m[2] == "leader", term: parseInt(m[3]), applied: parseInt(m[4]), checkpoint: parseInt(m[5])}
	}
	return replicas
}

func (h *History) addSample(s sample) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.samples = append(h.mu.samples, s)
}

// isResponsive reports whether a node has just answered a poll.
func (h *History) isResponsive(node int) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	since := h.Now() - pollInterval - minStall
	for i := len(h.mu.samples) - 1; i >= 0 && h.mu.samples[i].end >= since; i-- {
		if h.mu.samples[i].node == node {
			return true
		}
	}
	return false
}
