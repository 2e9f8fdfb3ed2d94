package history

import (
	"strconv"
	"strings"
	"testing"
	"time"
)

// parseEvents converts a list of events, which are a millisecond apart:
//
//	1 a=2 b:1   connection 1 sends a request that writes version 2 of a, and reads version 1 of b
//	1 @m        … that publishes the message m
//	1 a=2 ?     … with one of the requestMarks
//	1 .         connection 1 has received all replies so far; the others arrive at the end
//	9 <m        subscriber 9 receives m
//	failover    a condition has held up to now
//	+5s         time passes
//	cluster mode  the cluster runs in that mode
func parseEvents(events string) *sharedCheck {
	c := &sharedCheck{nodeCount: 3, maxSilence: 20 * time.Second, subscriptions: []*subscription{{}, {}}}
	named := map[string]conditions{}
	for condition := nodeFault; condition <= skipping; condition <<= 1 {
		named[condition.String()] = condition
	}
	var now time.Duration
	all := &burst{}
	answer := func(r *request) {
		if r.answeredAt == 0 {
			r.answeredAt, r.answeredTick = now, int64(now)
		}
	}
	for i, event := range strings.Split(events, "; ") {
		now += time.Millisecond
		words := strings.Fields(event)
		switch conn := parseInt(words[0]); {
		case named[event] != 0:
			c.timeline.add(named[event], allNodes, 0, now)
		case event == "cluster mode":
			c.clusterMode = true
		case event[0] == '+':
			pause, _ := time.ParseDuration(event)
			now += pause
		case words[1][0] == '<':
			sub := c.subscriptions[conn%2]
			sub.receipts = append(sub.receipts, receipt{message: words[1][1:], at: now, tick: int64(now)})
		case words[1] == ".":
			for _, r := range all.requests {
				if r.conn == conn {
					answer(r)
				}
			}
		default:
			r := &request{conn: conn, position: i, burst: all, sentAt: now, sentTick: int64(now), outcome: OK, ending: answered}
			for _, word := range words[1:] {
				parseStep(r, word)
			}
			if all.requests == nil {
				all.startedAt = now
			}
			all.requests = append(all.requests, r)
		}
	}
	now += time.Millisecond
	for _, r := range all.requests {
		answer(r)
	}
	c.requests = all.requests
	return c
}

var requestMarks = map[string]request{
	"?":             {outcome: Unknown, ending: abandoned},
	"!":             {outcome: Failed, ending: answered, err: "OOM"},
	"!!":            {outcome: Failed, ending: answered, err: "MISCONF script: 7f0e, on @user_script:1."},
	"CLUSTERDOWN":   {outcome: Failed, ending: answered, err: "CLUSTERDOWN"},
	"INDETERMINATE": {outcome: Unknown, ending: answered, err: "INDETERMINATE"},
	"closed":        {outcome: Unknown, ending: disconnected},
	"timeout":       {outcome: Unknown, ending: timedOut},
}

func parseStep(r *request, word string) {
	if mark, ok := requestMarks[word]; ok {
		r.outcome, r.ending, r.err, r.observations = mark.outcome, mark.ending, mark.err, nil
		return
	}
	s := step{args: []string{word}}
	at := strings.IndexAny(word, "=:")
	number, _ := strconv.Atoi(word[at+1:])
	switch {
	case word[0] == '@':
		s.message = word[1:]
	case word[:at] == "WAIT":
		s.args, r.replicas = waitForReplica, number
	default:
		o := observation{key: word[:at], version: number, wrote: word[at] == '='}
		r.observations = append(r.observations, o)
		if o.wrote {
			s.increments = o.key
		}
	}
	r.steps = append(r.steps, s)
}

func TestRulesOfSharedConnections(t *testing.T) {
	const cycle = "must precede"
	for _, c := range []struct{ name, events, wantErr string }{
		{"read before unlock", "1 a:0; 1 lock=2; 2 lock:2; 2 a=1", ""},
		{"read sees the write of the lock's next holder", "1 a:1; 1 lock=2; 2 lock:2; 2 a=1", cycle},
		{"reads advance across keys", "1 a=1; 1 b=1; 2 a:0; 2 b:1", ""},
		{"reads go back across keys", "1 a=1; 1 b=1; 2 b:1; 2 a:0", cycle},
		{"concurrent writes have either order", "1 a=1; 2 b=1; 3 b:1; 3 a:0", ""},
		{"readers disagree on that order", "1 a=1; 2 b=1; 3 b:1; 3 a:0; 4 a:1; 4 b:0", cycle},
		{"read between its own writes", "1 a=1; 1 a:1; 1 a=2", ""},
		{"read misses its earlier write", "1 a=1; 1 a:0", cycle},
		{"read sees its later write", "1 a:1; 1 a=1", cycle},
		{"reads pass their writes on other keys", "1 a=1; 1 b:0; 2 b=1; 2 a:0", cycle},
		{"read overlaps a write", "1 a=1; 2 a:0; 1 .", ""},
		{"read misses an answered write", "1 a=1; 1 .; 2 a:0", cycle},
		{"read misses an answered read", "1 a=1; 2 a:1; 2 .; 3 b:0; 3 .; 4 a:0", cycle},
		{"transaction sees a part of another", "1 a=1 b=1; 2 a:1 b:0", cycle},
		{"lock expires", "1 lock=1; 1 lock:1; 1 lock:2", ""},
		{"expired lock returns", "1 lock=1; 1 lock:2; 1 .; 2 lock:1", cycle},
		{"unknown write takes effect late", "1 a=1 ?; 1 a:0; 1 .; 2 a:1", ""},
		{"unknown write is undone", "1 a=1 ?; 2 a:1; 2 a:0", cycle},
		{"failed write takes effect", "1 a=1 !; 2 a:1", "at most 0 writes"},
		{"write runs twice", "1 a=2", "at most 1 writes"},
		{"write is lost", "1 a=1; 2 a=1", "the same version"},
		{"messages in order, one of them missing at the end", "1 @m; 1 @n; 1 @o; 2 @p; 9 <p; 9 <m; 9 <o; 8 <m", ""},
		{"messages out of order", "1 a=1 @m; 1 @n; 9 <n; 9 <m", "before that of"},
		{"plain message overtakes at a failover", "1 a=1 @m; 1 @n; 9 <n; 9 <m; failover", ""},
		{"message overtakes a write after a fault", "1 a=1; 1 @m; 9 <m; 2 a:0; failover", cycle},
		{"message arrives twice", "1 @m; 9 <m; 9 <m", "twice"},
		{"message of a failed request", "1 @m !; 9 <m", "failed"},
		{"message of a script whose write is refused", "1 @m a=1 !!; 9 <m", ""},
		{"invented message", "9 <m", "no client"},
		{"read before a message", "1 a=1; 1 @m; 2 a:0; 9 <m", ""},
		{"message overtakes a write", "1 a=1; 1 @m; 9 <m; 2 a:0", cycle},
		{"message overtakes a read", "1 a:1; 1 @m; 9 <m; 2 a=1", cycle},
		{"read is repeated after a fault", "1 b=1; 1 a:1; 1 @m; 9 <m; 2 a=1; failover", ""},
		{"read is repeated at a handover", "1 b=1; 1 a:1; 1 @m; 9 <m; 2 a=1; handover", ""},
		{"read is repeated after a handover", "handover; 1 b=1; 1 a:1; 1 @m; 9 <m; 2 a=1", cycle},
		{"logged message overtakes a read after a fault", "1 a:1; 1 b=1 @m; 9 <m; 2 a=1; failover", cycle},
		{"message overtakes a write's read after a fault", "1 a:1; 1 b=1; 1 @m; 9 <m; 2 a=1; failover", cycle},
		{"logged messages in the order of the log", "1 a=1 @m; 2 a=2 @n; 9 <m; 9 <n", ""},
		{"logged messages against it", "1 a=1 @m; 2 a:1; 2 b=1 @n; 9 <n; 9 <m; failover", "order of the log"},
		{"logged message is late after a kill", "1 a=1 @m; 1 a=2 @n; 9 <n; +1s; 9 <m; failover", messageOrderRule},
		{"logged message is far behind on a cut link", "1 a=1 @m; 1 a=2 @n; 9 <n; +1s; 9 <m; failover; link fault", ""},
		{"subscribers disagree", "1 a=1 @m; 2 b=1 @n; 9 <n; 9 <m; 8 <m; 8 <n", "order of the log"},
		{"messages out of order just after a failover", "failover; 1 @m; 1 @n; 9 <n; 9 <m", messageOrderRule},
		{"messages out of order while a follower is down", "1 @m; 1 @n; 9 <n; 9 <m; node fault", messageOrderRule},
		{"logged message overtakes a plain one after a restart", "node fault; down; +2s; 1 @m; 1 a=1 @n; 9 <n; 9 <m", ""},
		{"logged message overtakes a plain one after the leader's death", "node fault; failover; +2s; 1 @m; 1 a=1 @n; 9 <n; 9 <m", ""},
		{"logged message overtakes a plain one after another follower's death", "node fault; +2s; 1 @m; 1 a=1 @n; 9 <n; 9 <m", messageOrderRule},
		{"logged message overtakes a plain one long after it", "node fault; down; +4s; 1 @m; 1 a=1 @n; 9 <n; 9 <m", messageOrderRule},
		{"messages of two shards change places", "1 a=1 @m; 1 @n; 9 <n; 9 <m; sharded", ""},
		{"messages of one of several shards change places", "1 a=1 @m; 1 a=2 @n; 9 <n; 9 <m; sharded; failover", messageOrderRule},
		{"message of another shard is in flight at the end", "1 @m; 1 .; 1 a=1 @n; 9 <n; sharded", ""},
		{"message of another shard is lost", "1 @m; 1 .; +3s; 1 a=1 @n; 9 <n; sharded", "has missed"},
		{"plain message is lost at a handover", "1 @m; 1 .; handover; 1 a=1 @n; 9 <n", "has missed"},
		{"plain message is lost with the leader", "1 @m; 1 .; failover; 1 a=1 @n; 9 <n; +3s; 1 a=2 @o; 9 <o", ""},
		{"logged message is lost with the leader", "1 b=1 @m; 1 .; failover; 1 a=1 @n; 9 <n; +3s; 1 a=2 @o; 9 <o", "has missed"},

		{"read fails at a handover", "1 a:0 CLUSTERDOWN; 1 a=1; handover", errorsRule},
		{"read fails at a failover", "1 a:0 CLUSTERDOWN; 1 a=1; failover", errorsRule},
		{"read fails on a node without a replica", "1 a:0 CLUSTERDOWN; 1 a=1; failover; no replica", ""},
		{"unknown outcome on a survivor", "1 a=1 INDETERMINATE; failover; link fault", errorsRule},
		{"unknown outcome without a quorum", "1 a=1 INDETERMINATE; +5s; failover", ""},
		{"unknown outcome in a healthy cluster", "1 a=1 INDETERMINATE; +5s", errorsRule},
		{"unknown outcome with several shards", "1 a=1 INDETERMINATE; failover; sharded", errorsRule},
		{"unknown outcome long after a failover", "1 a=1 INDETERMINATE; +1s; failover; +4s", errorsRule},
		{"unknown outcome after a slow handover", "1 a=1 INDETERMINATE; +5s; handover", errorsRule},
		{"unknown outcome while a follower is down", "1 a=1 INDETERMINATE; +5s; node fault", errorsRule},
		{"refusal in cluster mode after a long outage", "cluster mode; +5s; 1 a=1 CLUSTERDOWN; failover", ""},
		{"refusal in cluster mode during a short outage", "cluster mode; +1s; 1 a=1 CLUSTERDOWN; failover", errorsRule},
		{"refusal in cluster mode after two seconds", "cluster mode; +2s; 1 a=1 CLUSTERDOWN; failover", ""},
		{"unknown outcome in cluster mode after two seconds", "cluster mode; +2s; 1 a=1 INDETERMINATE; failover", errorsRule},
		{"refusal without cluster mode after two seconds", "+2s; 1 a=1 CLUSTERDOWN; failover", errorsRule},
		{"survivor closes a connection", "1 a=1 closed; failover", errorsRule},
		{"failed node closes a connection", "1 a=1 closed; down", ""},
		{"request hangs", "1 a:0 timeout; failover; +40s", answersRule},
		{"request hangs for a while", "1 a:0; +30s", answersRule},
		{"request waits for a stalled node", "1 a:0 timeout; +30s; stalled; +10s", ""},
		{"WAIT counts a replica", "1 a=1; 1 WAIT:1", ""},
		{"WAIT counts too many", "1 a=1; 1 WAIT:3", "counted 3"},
		{"WAIT behind a failed read", "1 a:0 CLUSTERDOWN; 1 a=1; 1 WAIT:0; +5s; failover", "counted 0"},
		{"WAIT behind a lost write", "1 a=1 INDETERMINATE; 1 WAIT:0; +5s; failover", ""},
	} {
		got := ""
		if _, err := parseEvents(c.events).run(); err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.wantErr) || c.wantErr == "" && got != "" {
			t.Errorf("%s: got the error %q, want %q", c.name, got, c.wantErr)
		}
	}
}

func TestOutagesOfDifferentShardsExcuseNoRefusal(t *testing.T) {
	for second, isExcused := range map[shardID]bool{1: true, 2: false} {
		c := parseEvents("cluster mode; +2s; 1 a=1 CLUSTERDOWN")
		end := c.requests[0].answeredAt
		c.timeline.addIn(1, failover, allNodes, end-2*time.Second, end-time.Second)
		c.timeline.addIn(second, failover, allNodes, end-time.Second, end)
		if tally, err := c.run(); (err == nil) != isExcused || (tally[errorsRule][exempt] == 1) != isExcused {
			t.Errorf("with a second outage in shard %d: got %v and %v", second, tally, err)
		}
	}
}
