package server

import (
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// jobs tracks the elements that clients add, pop, move and delete. In the end, each must have been found exactly once: in
// a reply or in a key.
type jobs struct {
	ts *testServer
	sync.Mutex
	added []string
	found map[string]int
}

// jobQueues are the lists on which clients block. They also move elements to the list "kept", and block on the sorted set "ranked".
var jobQueues = []string{"q0", "q1", "q2"}

func (j *jobs) find(elements ...string) {
	j.Lock()
	defer j.Unlock()
	for _, e := range elements {
		j.found[e]++
	}
}

// jobClient is one of the clients.
type jobClient struct {
	*jobs
	*servertest.Client
	rng    *rand.Rand
	name   string
	number int
}

func (c *jobClient) dial() {
	conn, err := net.Dial("unix", c.ts.path)
	if err != nil {
		panic(err)
	}
	c.Client = servertest.NewClient(c.ts.t, conn)
}

func (c *jobClient) reconnect() {
	_ = c.Close()
	c.dial()
}

// next registers and returns the name of a new element, which the caller must add.
func (c *jobClient) next() string {
	c.number++
	job := fmt.Sprintf("job-%s-%d", c.name, c.number)
	c.Lock()
	c.added = append(c.added, job)
	c.Unlock()
	return job
}

// add adds an element or two.
func (c *jobClient) add() {
	q := jobQueues[c.rng.IntN(len(jobQueues))]
	switch c.rng.IntN(6) {
	case 0:
		c.Do("RPUSH", q, c.next())
	case 1:
		c.Do("LPUSH", q, c.next(), c.next())
	case 2:
		c.Do("ZADD", "ranked", fmt.Sprint(c.rng.IntN(3)), c.next())
	case 3:
		c.Do("EVAL", "return redis.call('rpush',KEYS[1],ARGV[1])", "1", q, c.next())
	case 4:
		c.Send(servertest.Pipeline(fmt.Sprintf("MULTI\nRPUSH %s %s\nLPUSH %s %s\nEXEC", q, c.next(), jobQueues[0], c.next())))
		for range 4 {
			c.Reply()
		}
	case 5: // a blocked client must be served before the next command of the pipeline
		c.Send(servertest.Pipeline(fmt.Sprintf("RPUSH %s %s\nLPOP %s", q, c.next(), q)))
		c.Reply()
		c.find(elementsOf(c.Reply())...)
	}
}

// take pops elements with a short timeout.
func (c *jobClient) take() {
	q, other := jobQueues[c.rng.IntN(len(jobQueues))], jobQueues[c.rng.IntN(len(jobQueues))]
	wait := fmt.Sprintf("%.3f", 0.001+c.rng.Float64()/20)
	line := []string{
		"BLPOP " + q + " " + other + " " + wait,
		"BRPOP " + q + " " + wait,
		"BLMPOP " + wait + " 2 " + q + " " + other + " LEFT COUNT 2",
		"BZPOPMIN ranked " + wait,
		"BZMPOP " + wait + " 1 ranked MAX COUNT 2",
	}[c.rng.IntN(5)]
	c.find(elementsOf(c.Do(strings.Fields(line)...))...)
}

// move moves elements between lists, and may disconnect before the reply. That must not lose an element.
func (c *jobClient) move() {
	from, to := jobQueues[c.rng.IntN(len(jobQueues))], append(jobQueues, "kept")[c.rng.IntN(len(jobQueues)+1)]
	line := "BLMOVE " + from + " " + to + " LEFT RIGHT 0.02"
	if c.rng.IntN(2) == 0 {
		line = "BLMOVEM " + from + " " + to + " LEFT RIGHT 0.02 " + []string{"COUNT", "EXACTLY"}[c.rng.IntN(2)] + " 3 BULK"
	}
	if c.rng.IntN(2) == 0 {
		c.Do(strings.Fields(line)...)
		return
	}
	c.reconnect() // a close with an unread reply resets the connection, which may redeliver its latest pop
	c.Send(servertest.Line(line))
	c.reconnect()
}

// remove deletes a whole key.
func (c *jobClient) remove() {
	q := jobQueues[c.rng.IntN(len(jobQueues))]
	c.Send(servertest.Pipeline("MULTI\nLRANGE " + q + " 0 -1\nDEL " + q + "\nEXEC"))
	for range 3 {
		c.Reply()
	}
	c.find(elementsOf(c.Reply())...)
}

// elementsOf returns the elements in a reply of any shape.
func elementsOf(reply string) (list []string) {
	for line := range strings.SplitSeq(reply, "\r\n") {
		if strings.HasPrefix(line, "job") {
			list = append(list, line)
		}
	}
	return list
}

// TestBlockedClientsLoseNothing checks that every element ends up exactly once in a reply or a key, while concurrent clients randomly
// push, block, move, delete and disconnect.
func TestBlockedClientsLoseNothing(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	j := &jobs{ts: start(t), found: map[string]int{}}
	var work sync.WaitGroup
	for i := range 12 {
		work.Go(func() {
			c := &jobClient{jobs: j, rng: rand.New(rand.NewPCG(seed, uint64(i))), name: fmt.Sprint(i)}
			c.dial()
			for range 150 {
				[]func(){c.add, c.add, c.take, c.take, c.take, c.move, c.remove}[c.rng.IntN(7)]()
			}
			_ = c.Close()
		})
	}
	work.Wait()
	c := j.ts.dial()
	servertest.Eventually(t, "all other clients have disconnected", func() bool {
		return strings.Count(c.Do("CLIENT", "LIST"), "id=") == 1 && !j.ts.host.Node.Sole().Waiters.Any()
	})
	for _, key := range append([]string{"kept"}, jobQueues...) {
		j.find(elementsOf(c.Do("LRANGE", key, "0", "-1"))...)
	}
	j.find(elementsOf(c.Do("ZRANGE", "ranked", "0", "-1"))...)
	for _, job := range j.added {
		if n := j.found[job]; n != 1 {
			t.Errorf("%s was found %d times", job, n)
		}
	}
}
