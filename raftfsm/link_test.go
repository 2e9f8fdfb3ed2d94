package raftfsm

import (
	"bytes"
	"context"
	"encoding/binary"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/link"
	"github.com/larder-db/larder/internal/varint"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/raftfsm/reads"
)

// linkPort has the faults and the counters of a replica's links to its leaders. It is also its reads.Host.
type linkPort struct {
	isCut     atomic.Bool  // the messages of package reads are lost
	isOld     atomic.Bool  // the replica's hub cannot be dialed, as if it ran 0.14.0
	delay     atomic.Int64 // of each write
	sent      atomic.Int64 // messages of package reads, by the replica as a follower
	received  atomic.Int64 // and by its leader
	pipelined atomic.Int64 // requests with entries that its leader has sent

	needsAll, needsWrites atomic.Bool
}

func (p *linkPort) NeedsAllReads() bool    { return p.needsAll.Load() }
func (p *linkPort) NeedsAllWrites() bool   { return p.needsWrites.Load() }
func (p *linkPort) CollectUsage(bool)      {}
func (p *linkPort) TakeUsage() []byte      { return nil }
func (p *linkPort) ApplyUsage([]byte)      {}
func (p *linkPort) ApplySharedUses([]byte) {}

func (n *node) linkPort() *linkPort { return n.opts.Link.Host.(*linkPort) }

// filteredConn is one end of a link. It writes only the messages that pass its filter.
type filteredConn struct {
	net.Conn
	delay  *atomic.Int64
	passes func(message []byte) bool
}

func (c filteredConn) Write(b []byte) (int, error) {
	time.Sleep(time.Duration(c.delay.Load()))
	var passed []byte
	for rest := b; len(rest) > 0; {
		frame := rest[:3+binary.BigEndian.Uint32(rest)>>8]
		header, n := binary.Uvarint(frame[3:])
		if isMessage := header%4 == 2; !isMessage || c.passes(frame[3+n:]) {
			passed = append(passed, frame...)
		}
		rest = rest[len(frame):]
	}
	if len(passed) == 0 {
		return len(b), nil
	}
	_, err := c.Conn.Write(passed)
	return len(b), err
}

// withLinks returns a change that gives each node of a network a hub. The faults of the network affect only the pipelines on
// those links. All followers count as distant.
func withLinks(t *testing.T, leases bool) func(*node) {
	var links sync.Map // by ID
	return func(n *node) {
		own, transport := new(linkPort), n.opts.Transport.(interface{ faults() *faultyTransport }).faults()
		hub := link.NewHub(link.HubOptions{Dial: func(_ context.Context, id, _ string) (net.Conn, error) {
			other, _ := links.Load(id)
			leader := other.(*LinkOptions)
			if leader.Host.(*linkPort).isOld.Load() {
				return nil, peer.ErrUnknownService
			}
			filter := func(count *atomic.Int64) func([]byte) bool {
				return func(message []byte) bool { return own.passes(message, transport, raft.ServerAddress(id), count) }
			}
			here, there := net.Pipe()
			leader.Hub.Adopt(filteredConn{there, &own.delay, filter(&own.received)})
			return filteredConn{here, &own.delay, filter(&own.sent)}, nil
		}})
		t.Cleanup(hub.Close)
		n.opts.Link = &LinkOptions{Hub: hub, Service: 7, Leases: leases, Host: own}
		n.opts.LeaseReads, n.opts.Timeouts = leases, Timeouts{Nearby: -1}
		links.Store(string(n.opts.ID), n.opts.Link)
	}
}

// passes reports whether a message between the replica and its leader arrives.
func (p *linkPort) passes(message []byte, w *faultyTransport, leader raft.ServerAddress, count *atomic.Int64) bool {
	w.net.mu.Lock()
	isHeld, isDelivered := w.net.hold == leader, w.net.deliver
	w.net.mu.Unlock()
	switch message[0] {
	case kindRequest:
		if _, q := parseRequest(message); len(q.Entries) > 0 {
			p.pipelined.Add(1)
		}
		return !w.isCut(leader) && (!isHeld || isDelivered)
	case kindResponse:
		return !w.isCut(leader) && !isHeld
	}
	count.Add(1)
	return !p.isCut.Load()
}

func TestOnlySmallEntriesTakeTheLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, followers := readingVoters(t, false)
		leader.group.Expedite()
		large, port := strings.Repeat("x", maxPipelinedBytes), followers[0].linkPort()
		for _, c := range []struct {
			command   string
			pipelined int64
		}{{"small", 1}, {large, 0}, {"next", 1}} {
			port.pipelined.Store(0)
			leader.mustCommit(c.command)
			if synctest.Wait(); port.pipelined.Load() != c.pipelined || !followers[0].logContains(c.command) {
				t.Errorf("%.5s: %d requests on the link, want %d, and the entry in the follower's log", c.command, port.pipelined.Load(), c.pipelined)
			}
		}
	})
}

func TestWritesContinueWithoutStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, followers := readingVoters(t, false)
		leader.mustCommit("pipelined")
		time.Sleep(maxPause)
		synctest.Wait()
		leader.linkPort().isOld.Store(true)
		for _, f := range followers {
			leader.group.readServer.requestsTo(f.opts.ID).stream.Close()
		}
		start := time.Now()
		if leader.mustCommit("alone"); time.Since(start) > 0 {
			t.Errorf("the write took %v", time.Since(start))
		}
		eventually(t, "the follower applies both writes", followers[0].stateIs("pipelined", "alone"))
		if v := followers[0].followerRead(); v != reads.Refused {
			t.Errorf("verdict %d without a stream, want a refusal", v)
		}
	})
}

func TestRequestOnAnEndingStreamIsRepeatedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, followers := readingVoters(t, false)
		leader.linkPort().isOld.Store(true)
		for _, f := range followers {
			f.linkPort().delay.Store(int64(time.Minute))
		}
		start, write := time.Now(), leader.propose("x")
		synctest.Wait()
		for _, f := range followers {
			leader.group.readServer.requestsTo(f.opts.ID).stream.Close()
		}
		if err := write.wait(t); err != nil || time.Since(start) > maxPause {
			t.Errorf("the write has ended after %v with %v", time.Since(start), err)
		}
		time.Sleep(2 * time.Minute) // for the writes that are asleep
	})
}

// Raft counts all entries of its own request, while the transport may have sent fewer (continueAfterCopy).
func TestRepeatedRequestCountsOnlyIfItIsComplete(t *testing.T) {
	for _, delivered := range []int{2, 3} {
		p := newTestConfirmer(t, voter("self"), voter("a")).pipelineTo("a")
		p.sendAlone = func(q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
			q.Entries, a.Success = q.Entries[:delivered], true
			return nil
		}
		f, err := p.AppendEntries(appendRequest(1, 1, 1), new(raft.AppendEntriesResponse))
		must(t, err)
		if q, a := p.respondTo(f, raft.AppendEntriesResponse{}); a.Success != (delivered == len(q.Entries)) {
			t.Errorf("Raft reads %+v for %d entries, of which %d were delivered", a, len(q.Entries), delivered)
		}
	}
}

// A replica that stops refuses its queued requests while Raft may still be storing an earlier one.
func TestRefusedRequestIsNotAcknowledged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := link.NewHub(link.HubOptions{})
		defer leader.Close()
		leader.Listen(7, func(*link.Stream, []byte) link.Receiver {
			return func(message []byte) {
				if id, a, _ := parseResponse(message); id == 2 && a.Success {
					t.Error("the refused request is acknowledged")
				}
			}
		})
		follower := link.NewHub(link.HubOptions{Dial: func(context.Context, string, string) (net.Conn, error) {
			here, there := net.Pipe()
			leader.Adopt(there)
			return here, nil
		}})
		defer follower.Close()
		on, err := follower.Open(t.Context(), "leader", "", 7, nil, func(*link.Stream) link.Receiver { return nil })
		must(t, err)

		s, _ := newTestSentry(t)
		appender := newStreamAppender(s, stream{on}, new(observedLeader))
		go appender.run()
		appender.receive(appendRequestMessage(nil, 1, appendRequest(1)))
		appender.receive(appendRequestMessage(nil, 2, appendRequest(1, 1)))
		first := <-s.Consumer()
		s.inbox.close()
		first.Respond(&raft.AppendEntriesResponse{Term: 3, Success: true}, nil)
		synctest.Wait()
	})
}

func TestSilentPipelineEndsItsStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, leader, followers := readingVoters(t, false)
		silent := leader.group.readServer.requestsTo(followers[0].opts.ID)
		net.isolate(raft.ServerAddress(followers[0].opts.ID))
		defer net.heal()
		for range 2 * pipelineDepth {
			leader.mustCommit("x")
			time.Sleep(2 * maxPause)
		}
		if time.Sleep(defaultNetworkTimeout + extraTime(maxPipelinedBytes)); !silent.stream.HasEnded() {
			t.Error("the stream is still open")
		}
	})
}

func TestOnlyDistantFollowersGetReleases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		links := withLinks(t, false)
		_, leader, followers := threeVoters(t, links, slowAsLeader, func(n *node) { n.opts.Timeouts.Nearby = 0 })
		f := followers[0]
		for _, roundTrip := range []time.Duration{defaultNearby / 2, defaultNearby, defaultNearby / 2} {
			f.linkPort().delay.Store(int64(roundTrip / 2))
			time.Sleep(nearbyLength)
			f.group.RequestReleases()
			time.Sleep(time.Millisecond)
			before := len(f.engine.commands())
			write := f.forward(leader, "x")
			time.Sleep(slowApply / 2)
			if isReleased := len(f.engine.commands()) > before; isReleased != (roundTrip == defaultNearby) {
				t.Errorf("at a round trip of %v, the follower has applied the entry before its leader: %t", roundTrip, isReleased)
			}
			must(t, write.wait(t))
		}
	})
}

func TestFirstReadEndsThePauseOfASpareVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, voters := diskVoters(t, 0, 0, time.Microsecond)
		for range 3 {
			voters[0].timeWrite(t, "x")
			time.Sleep(time.Millisecond)
		}
		start := time.Now()
		if v := voters[2].followerRead(); v != reads.Indexed || time.Since(start) >= pauseStep/2 {
			t.Errorf("verdict %d after %v, want a read index without a pause", v, time.Since(start))
		}
	})
}

func sampleRequests() []*raft.AppendEntriesRequest {
	return []*raft.AppendEntriesRequest{
		{Term: 7, PrevLogEntry: 300, PrevLogTerm: 6, LeaderCommitIndex: 299, Entries: []*raft.Log{
			{Index: 301, Term: 6, Type: raft.LogCommand, Data: []byte("data"), AppendedAt: time.Unix(1_800_000_000, 5)},
			{Index: 302, Term: 7, Type: raft.LogNoop, Extensions: []byte("extensions")},
			{Index: 303, Term: 7, Type: raft.LogConfiguration, Data: bytes.Repeat([]byte("large"), 100)},
		}},
		{Term: 7, PrevLogEntry: 303, PrevLogTerm: 7, LeaderCommitIndex: 303},
	}
}

func TestRequestsAndResponsesSurviveTheirEncoding(t *testing.T) {
	for _, want := range sampleRequests() {
		message := appendRequestMessage(nil, 900, want)
		id, got := parseRequest(message)
		if clear(message); id != 900 || !reflect.DeepEqual(got, want) {
			t.Errorf("got request %d, %+v; want 900, %+v", id, got, want)
		}
	}
	for _, want := range []raft.AppendEntriesResponse{{Term: 7, LastLog: 303, Success: true}, {Term: 8, NoRetryBackoff: true}} {
		if id, got, ok := parseResponse(appendResponseMessage(nil, 900, &want)); id != 900 || !ok || !reflect.DeepEqual(got, want) {
			t.Errorf("got response %d, %+v; want 900, %+v", id, got, want)
		}
	}
}

// FuzzRequestMessage checks that a message which parses is the encoding of its result, apart from the lengths of its numbers.
func FuzzRequestMessage(f *testing.F) {
	for _, q := range sampleRequests() {
		message := appendRequestMessage(nil, 1, q)
		f.Add(message[1:])
		f.Add(message[1 : len(message)-1])
	}
	f.Add(varint.Append(nil, 1, 7, 1, 7, 1, 7, 0, 0, 1<<63, 1<<63))
	f.Fuzz(func(t *testing.T, b []byte) {
		id, q := parseRequest(slices.Insert(b, 0, kindRequest))
		if q == nil {
			return
		}
		if again, parsed := parseRequest(appendRequestMessage(nil, id, q)); again != id || !reflect.DeepEqual(parsed, q) {
			t.Errorf("request %d, %+v has become %d, %+v", id, q, again, parsed)
		}
	})
}
