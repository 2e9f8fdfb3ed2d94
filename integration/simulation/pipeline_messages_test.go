package simulation

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/integration/history"
)

// checkSpreadMessages checks the messages of pipelines in a spread database.
func (m *pipelineMeter) checkSpreadMessages(r *region) {
	var writes []string
	for i := range 8 { // on all shards
		writes = append(writes, fmt.Sprintf("SET spread%d #", i))
	}
	allShards := strings.Join(writes, "; ")
	const delay = 5 * zoneRoundTrip
	delayed := 0
	for _, n := range r.Members {
		// A transaction waits only for other slots, and no command waits for it.
		oneSlot := "SET {room}last #; MULTI; INCR {room}count; PUBLISH channel message; EXEC; "
		pipeline := m.parse(strings.Repeat(oneSlot, pipelineDepth) + allShards)
		if got := roundTrips(func() { m.mustDo(n, pipeline...) }); got > twoRoundTrips+0.5 {
			m.t.Errorf("transactions with messages on one slot take %.2f round trips on %s, want 2", got, n.name())
		}
		// A transaction in slot 0 takes the same route as PUBLISH, and must not overtake one that waits.
		m.checkMessageOrder(n, 0, "SET {06S}a #; PUBLISH channel 0; MULTI; INCR {06S}n; PUBLISH channel 1; EXEC; PUBLISH channel 2")

		for _, other := range r.others(n) {
			link := r.links(n.index, []int{other}, true, false)
			r.setLinks(LinkState{Delay: delay}, link...)
			if m.timeOf(n, allShards) >= delay { // the other node leads a shard
				delayed++
				m.checkMessageOrder(n, delay, allShards+"; PUBLISH channel 0; PUBLISH channel 1; "+allShards+"; PUBLISH channel 2")
				for key := range 2 { // one of them is on a shard that is not delayed
					transaction := fmt.Sprintf("MULTI; INCR {%c}n; PUBLISH channel ", "ab"[key])
					m.checkMessageOrder(n, delay, allShards+"; "+transaction+"0; EXEC; "+transaction+"1; EXEC; "+transaction+"2; EXEC")
				}
			}
			r.setLinks(LinkState{Delay: zoneDelay}, link...)
			time.Sleep(2 * delay)
		}
	}
	if delayed == 0 {
		m.t.Error("no link has delayed a write")
	}
	m.checkCallsBehindAMessage(r)
}

// checkCallsBehindAMessage checks that few calls overtake a PUBLISH that waits to be forwarded, since the node must hold their replies.
func (m *pipelineMeter) checkCallsBehindAMessage(r *region) {
	var started []int
	for _, n := range r.Members {
		conn, err := n.cluster.Dial(n.index)
		check(m.t, err)
		defer conn.Close()
		client := conn.(history.PipelinedConn)
		pipeline := m.parse("CLIENT SETNAME publisher#; SET {06S}a #; PUBLISH channel message" + strings.Repeat("; GET {06S}a", 1000))
		check(m.t, client.Send(time.Minute, pipeline...))
		time.Sleep(zoneDelay / 2)
		list := m.do(n, []string{"CLIENT", "LIST", "TYPE", "normal"})[0].Text
		match := regexp.MustCompile(" name=" + pipeline[0][2] + ` .* tot-cmds=(\d+)`).FindStringSubmatch(list)
		if match == nil {
			m.t.Fatalf("%s does not list the publisher: %s", n.name(), list)
		}
		count, err := strconv.Atoi(match[1])
		check(m.t, err)
		started = append(started, count)
		for range pipeline {
			_, err := client.Receive()
			check(m.t, err)
		}
	}
	slices.Sort(started) // the last node leads the first shard, and forwards nothing
	if started[0] < 100 || started[1] > 200 {
		m.t.Errorf("the nodes have started %v commands before the first write has ended, want about 128 on two of them", started)
	}
}

func (m *pipelineMeter) timeOf(n *Node, request string) time.Duration {
	start := time.Now()
	m.mustDo(n, m.parse(request)...)
	return time.Since(start)
}

// checkMessageOrder checks that the messages 0, 1 and 2 of a request arrive in order, and not before its delayed write can have run.
func (m *pipelineMeter) checkMessageOrder(n *Node, delay time.Duration, request string) {
	conn, err := n.cluster.Dial(n.index)
	check(m.t, err)
	defer conn.Close()
	subscriber := conn.(history.PipelinedConn)
	_, err = subscriber.Do(time.Minute, []string{"SUBSCRIBE", "channel"})
	check(m.t, err)
	time.Sleep(time.Second) // all nodes learn of the subscription

	start, answered := time.Now(), make(chan struct{})
	go func() {
		defer close(answered)
		if _, err := m.conns[n].Do(time.Minute, m.parse(request)...); err != nil {
			m.t.Error(err)
		}
	}()
	defer func() { <-answered }()
	var got, want []string
	for i := range 3 {
		reply, err := subscriber.Receive()
		check(m.t, err)
		got, want = append(got, reply.Elements[2].Text), append(want, strconv.Itoa(i))
		if took := time.Since(start); took < delay {
			m.t.Errorf("%q on %s: a message has arrived after %v, before a write that takes %v", request, n.name(), took, delay)
		}
	}
	if !slices.Equal(got, want) {
		m.t.Errorf("%q on %s: got the messages %v, want %v", request, n.name(), got, want)
	}
}
