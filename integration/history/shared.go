package history

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

// SharedConnections runs clients that use a connection as ioredis and Lettuce do: they send further requests while earlier ones
// are unanswered. The keys that they observe have one hash tag, so all requests must fit into one order. See checkOrder.
//
// Each node has a client that reads and writes, a subscriber, and a client that only reads. The reader exposes stale reads, because
// no write holds it up while its node is cut off.
type SharedConnections struct {
	System  System // its connections implement PipelinedConn
	History *History
	Seed    uint64
	// Prefix starts the names of the keys and of the channel.
	Prefix string
	// Timeout is how long a client waits for replies after its last request. A healthy cluster must send each reply within half
	// of it.
	Timeout time.Duration
	// Interval is the time between a client's bursts of requests. All clients begin theirs together.
	Interval time.Duration
	Layout   Layout
	// Deep makes the bursts longer, and adds more long reads.
	Deep bool
	// Excuses reports whether a fault explains an error that a correct server does not send otherwise. It may be nil.
	Excuses func(text string) bool

	clock       atomic.Int64               // orders all sends and receipts, also those at one instant of simulated time
	connCount   atomic.Int64               // numbers the connections
	pushed      atomic.Int64               // a version that the list has reached
	currentLock atomic.Pointer[sharedLock] // the last that was created

	mu struct {
		sync.Mutex
		requests      []*request // those of each connection in the order in which they were sent
		subscriptions []*subscription
	}
}

// Layout is the way in which a cluster may distribute its keys during a run.
type Layout int

const (
	// OneShard allows KEYS, SCAN and WAIT without a timeout.
	OneShard Layout = iota
	// SpreadDatabase means that the database may move, or be spread with --split-transactions.
	SpreadDatabase
	// ClusterMode means that clients follow redirects, and that each request has one slot.
	ClusterMode
)

// PipelinedConn is a Conn on which one goroutine can send while another receives.
type PipelinedConn interface {
	Conn
	Send(timeout time.Duration, commands ...[]string) error
	// Receive reads a reply, within the timeout of the last Send.
	Receive() (nodes.Reply, error)
}

const (
	// A burst consists of up to maxSends writes to the socket, each with up to maxRequestsPerSend requests.
	maxSends           = 5
	maxRequestsPerSend = 8
	// deepFactor multiplies maxSends, and the weights of the kinds with long reads, for SharedConnections.Deep.
	deepFactor = 4
	// maxSendGap is the longest pause between two writes of a burst. It is in the order of a commit's duration.
	maxSendGap = 3 * time.Millisecond
	// subscriptionTimeouts is the duration of a subscription, as a multiple of the timeout. A fault can silence its connection.
	subscriptionTimeouts = 2
)

// sharedClient is the state of one client. Only its receiving goroutine changes it during a burst.
type sharedClient struct {
	*SharedConnections
	rng      *rand.Rand
	readOnly bool
	node     int // the node that conn is or will be connected to
	conn     PipelinedConn
	connID   int64
	sent     int // the requests that it has created for conn

	ownLock   *sharedLock // the last that it has tried to create on conn
	followUps []*request  // for the next burst
}

func (s *SharedConnections) newClient(node int, readOnly bool) *sharedClient {
	stream := uint64(2 * node)
	if readOnly {
		stream++
	}
	return &sharedClient{SharedConnections: s, rng: rand.New(rand.NewPCG(^s.Seed, stream)), readOnly: readOnly, node: node}
}

// Setup creates the keys. Call it before Run.
func (s *SharedConnections) Setup(timeout time.Duration) error {
	return s.retryRequest(timeout, func(c *sharedClient) *request { return c.newRequest("setup", c.createKeys()) })
}

// ReadAll reads the keys in one transaction, which exposes lost writes. Call it after the system has recovered.
func (s *SharedConnections) ReadAll(timeout time.Duration) error {
	return s.retryRequest(timeout, (*sharedClient).readAllKeys)
}

// retryRequest sends a request to one node after another until it succeeds.
func (s *SharedConnections) retryRequest(timeout time.Duration, create func(*sharedClient) *request) error {
	c := s.newClient(0, false)
	defer c.disconnect()
	return retryUntil(time.Now().Add(timeout), func() error {
		node, err := c.node, c.connect()
		if err == nil {
			r := create(c)
			if c.exchange([]transmission{{requests: []*request{r}}}); r.outcome == OK {
				return nil
			}
			err = fmt.Errorf("a shared connection is not served: %v", r)
		}
		if c.node == node { // it was not redirected
			c.disconnect()
			c.node = (node + 1) % s.System.NodeCount()
		}
		return err
	})
}

// Run runs all clients until stop is closed.
func (s *SharedConnections) Run(stop <-chan struct{}) {
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	for node := range s.System.NodeCount() {
		received := make(chan struct{}, 1)
		clients.Go(func() { s.newClient(node, false).run(ctx, nil) })
		clients.Go(func() { s.newClient(node, true).run(ctx, received) })
		clients.Go(func() { s.subscribe(ctx, node, received) })
	}
	<-stop
	cancel()
	clients.Wait()
}

// run sends a burst at each multiple of the interval, and a single request after each signal.
func (c *sharedClient) run(ctx context.Context, signal <-chan struct{}) {
	defer c.disconnect()
	home := c.node
	for {
		sends, requestsPerSend := maxSends, maxRequestsPerSend
		if c.readOnly {
			sends, requestsPerSend = 2, 3
		} else if c.Deep {
			sends *= deepFactor
		}
		select {
		case <-ctx.Done():
			return
		case <-signal:
			sends, requestsPerSend = 1, 1
		case <-time.After(c.Interval - c.History.Now()%c.Interval):
		}
		if c.connect() != nil {
			c.node = home // a redirect may have led to a node that is down
			continue
		}
		c.exchange(c.planBurst(sends, requestsPerSend))
	}
}

func (s *SharedConnections) dial(node int) (PipelinedConn, error) {
	conn, err := s.System.Dial(node)
	if err != nil {
		return nil, err
	}
	return conn.(PipelinedConn), nil
}

func (c *sharedClient) connect() (err error) {
	if c.conn == nil {
		c.conn, err = c.dial(c.node)
		c.connID, c.sent, c.ownLock = c.connCount.Add(1), 0, nil
	}
	return err
}

func (c *sharedClient) disconnect() {
	if c.conn != nil {
		_ = c.conn.Close()
		c.conn = nil
	}
}

// transmission is one write to the socket.
type transmission struct {
	delay    time.Duration // after the previous one
	requests []*request
}

// planBurst chooses the requests of a burst.
func (c *sharedClient) planBurst(sends, requestsPerSend int) []transmission {
	plan := make([]transmission, 1+c.rng.IntN(sends))
	for _, r := range c.followUps {
		plan[0].requests = append(plan[0].requests, c.newRequest(r.name, r.steps...))
	}
	c.followUps = nil
	for i := range plan {
		if c.rng.IntN(3) > 0 {
			plan[i].delay = time.Duration(c.rng.Int64N(int64(maxSendGap)))
		}
		for range 1 + c.rng.IntN(requestsPerSend) {
			plan[i].requests = append(plan[i].requests, c.nextRequests()...)
		}
	}
	return plan
}

// exchange sends a burst, concurrently receives its replies, and records the requests that it has tried to send.
func (c *sharedClient) exchange(plan []transmission) {
	conn, node := c.conn, c.node
	b := &burst{startedAt: c.History.Now()}
	inFlight := make(chan []*request, len(plan))
	go func() {
		defer close(inFlight)
		for _, t := range plan {
			time.Sleep(t.delay)
			var commands [][]string
			for _, r := range t.requests {
				r.sentAt, r.sentTick = c.History.Now(), c.clock.Add(1)
				commands = append(commands, r.commands()...)
			}
			err := conn.Send(c.Timeout, commands...)
			if inFlight <- t.requests; err != nil {
				_ = conn.Close() // no reply to an incomplete request is awaited
				return
			}
		}
	}()
	var err error
	for requests := range inFlight {
		for _, r := range requests {
			r.burst = b
			if err == nil {
				err = c.receive(r)
			}
		}
		b.requests = append(b.requests, requests...)
	}
	if err != nil || c.node != node {
		c.disconnect()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.requests = append(c.mu.requests, b.requests...)
}

// awaitReplies reads the replies to a request, and records how the wait has ended.
func (c *sharedClient) awaitReplies(r *request) (replies []nodes.Reply, err error) {
	r.awaitedAt = c.History.Now()
	replies = make([]nodes.Reply, len(r.commands()))
	for i := 0; i < len(replies) && err == nil; i++ {
		replies[i], err = c.conn.Receive()
	}
	r.answeredAt, r.answeredTick = c.History.Now(), c.clock.Add(1)
	switch {
	case err == nil:
		r.ending = answered
	case errors.Is(err, os.ErrDeadlineExceeded):
		r.ending, r.err = timedOut, err.Error()
		r.burst.sessions = c.History.describeSessions(c.System, c.conn)
	default:
		r.ending, r.err = disconnected, err.Error()
	}
	return replies, err
}

// receive reads the replies to a request, and records its outcome and its observations.
func (c *sharedClient) receive(r *request) error {
	replies, err := c.awaitReplies(r)
	if err != nil {
		return err
	}
	for _, reply := range replies {
		if reply.IsError() {
			c.noteError(r, reply.Text)
		}
	}
	last := replies[len(replies)-1]
	results := []nodes.Reply{last}
	switch {
	case r.isTransaction && replies[0].IsError(): // its commands may have run on their own
		return nil
	case last.IsError():
		r.outcome, _ = ClassifyError(last.Text)
		return nil
	case r.isTransaction && last.Nil:
		r.outcome, r.err = Failed, watchFailed
		return nil
	case r.isTransaction:
		results = last.Elements
	}
	if len(results) != len(r.steps) {
		c.History.AddAnomaly("%v has %d replies", r, len(results))
		return nil
	}
	for _, result := range results {
		if result.IsError() {
			c.noteError(r, result.Text)
			return nil
		}
	}
	r.outcome = OK
	if r.awaitsReplica() {
		r.replicas = int(parseInt(last.Text))
	}
	for i, s := range r.steps {
		if s.observe == nil {
			continue
		}
		if o, err := s.observe(results[i]); err != nil {
			c.History.AddAnomaly("%.60q on %s returned %.100q: %v", s.args, nodeName(r.node), flatten(results[i]), err)
		} else if o.key != "" {
			r.observations = append(r.observations, o)
		}
	}
	return nil
}

// noteError follows a redirect after the burst, and records an unexpected error as an anomaly.
func (c *sharedClient) noteError(r *request, text string) {
	r.err = text
	if words := strings.Fields(text); len(words) == 3 && words[0] == "MOVED" {
		c.node = max(c.System.NodeIndex(words[2]), 0)
	}
	_, unexpected := ClassifyError(text)
	refusedByReplica := c.Layout != OneShard && strings.HasPrefix(text, "ERR WAIT cannot be used")
	if unexpected && !refusedByReplica && (c.Excuses == nil || !c.Excuses(text)) {
		c.History.AddAnomaly("%v", r)
	}
}

// subscribe records the messages that reach a node, and signals each of them.
func (s *SharedConnections) subscribe(ctx context.Context, node int, signal chan<- struct{}) {
	for {
		if conn, err := s.dial(node); err == nil {
			s.receiveMessages(ctx, conn, node, signal)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(retryDelay):
		}
	}
}

func (s *SharedConnections) receiveMessages(ctx context.Context, conn PipelinedConn, node int, signal chan<- struct{}) {
	closeConn := func() { _ = conn.Close() }
	defer closeConn()
	defer context.AfterFunc(ctx, closeConn)()
	if conn.Send(subscriptionTimeouts*s.Timeout, []string{"SUBSCRIBE", s.key(channelName)}) != nil {
		return
	}
	sub := &subscription{node: node}
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.mu.subscriptions = append(s.mu.subscriptions, sub)
	}()
	for {
		reply, err := conn.Receive()
		if err != nil || len(reply.Elements) != 3 {
			return
		}
		if reply.Elements[0].Text != "message" {
			sub.confirmedAt = s.History.Now()
			continue
		}
		sub.receipts = append(sub.receipts, receipt{message: reply.Elements[2].Text, at: s.History.Now(), tick: s.clock.Add(1)})
		select {
		case signal <- struct{}{}:
		default:
		}
	}
}

// Coverage returns the number of successful requests of each kind, including the kinds without any, and of received messages.
func (s *SharedConnections) Coverage() map[string]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	counts := map[string]int{}
	for _, kind := range requestKinds {
		if kind.suits(s.Layout) {
			counts[kind.name] = 0
		}
	}
	for _, r := range s.mu.requests {
		if r.outcome == OK {
			counts[r.name]++
		}
	}
	for _, sub := range s.mu.subscriptions {
		counts["received message"] += len(sub.receipts)
	}
	return counts
}
