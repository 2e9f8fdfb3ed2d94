package history

import (
	"strconv"
	"strings"
	"testing"
)

// parseOrder converts a list of events into requests and receipts. The events are in the order of real time:
//
//	1 a=2 b:1   connection 1 sends a request that writes version 2 of a, and reads version 1 of b
//	1 @m        … that publishes the message m
//	1 a=2 ?     … whose outcome is unknown; with ! it has failed, and with !! a command of its script has
//	1 .         connection 1 has received all replies so far; the others arrive at the end
//	9 <m        subscriber 9 receives m
//	fault       a fault affects all events
func parseOrder(events string) (requests []*request, receipts []receipt, faults []Event) {
	const end = 1000
	for i, event := range strings.Split(events, "; ") {
		if event == "fault" {
			faults = append(faults, Event{})
			continue
		}
		words, tick := strings.Fields(event), int64(i+1)
		conn := parseInt(words[0])
		if message, ok := strings.CutPrefix(words[1], "<"); ok {
			receipts = append(receipts, receipt{subscriber: conn, message: message, tick: tick})
			continue
		}
		if words[1] == "." {
			for _, r := range requests {
				if r.conn == conn {
					r.answeredTick = min(r.answeredTick, tick)
				}
			}
			continue
		}
		r := &request{conn: conn, position: i, sentTick: tick, answeredTick: end, outcome: OK}
		for _, word := range words[1:] {
			s := step{args: []string{word}}
			switch at := strings.IndexAny(word, "=:"); {
			case word == "?":
				r.outcome, r.observations = Unknown, nil
			case word == "!":
				r.outcome, r.observations = Failed, nil
			case word == "!!":
				r.outcome, r.observations, r.err = Failed, nil, "MISCONF script: 7f0e, on @user_script:1."
			case word[0] == '@':
				s.message = word[1:]
			default:
				version, _ := strconv.Atoi(word[at+1:])
				o := observation{key: word[:at], version: version, wrote: word[at] == '='}
				if r.observations = append(r.observations, o); o.wrote {
					s.increments = o.key
				}
			}
			r.steps = append(r.steps, s)
		}
		requests = append(requests, r)
	}
	return requests, receipts, faults
}

func TestOrderOfSharedConnections(t *testing.T) {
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
		{"messages in order, one of them lost", "1 @m; 1 @n; 1 @o; 2 @p; 9 <p; 9 <m; 9 <o; 8 <m", ""},
		{"messages out of order", "1 a=1 @m; 1 @n; 9 <n; 9 <m", "before that of"},
		{"logged message is recovered", "fault; 1 a=1 @m; 1 @n; 9 <n; 9 <m", ""},
		{"message overtakes a write after a fault", "fault; 1 a=1; 1 @m; 9 <m; 2 a:0", cycle},
		{"message arrives twice", "1 @m; 9 <m; 9 <m", "twice"},
		{"message of a failed request", "1 @m !; 9 <m", "failed"},
		{"message of a script whose write is refused", "1 @m a=1 !!; 9 <m", ""},
		{"invented message", "9 <m", "no client"},
		{"read before a message", "1 a=1; 1 @m; 2 a:0; 9 <m", ""},
		{"message overtakes a write", "1 a=1; 1 @m; 9 <m; 2 a:0", cycle},
		{"message overtakes a read", "1 a:1; 1 @m; 9 <m; 2 a=1", cycle},
		{"read is repeated after a fault", "fault; 1 b=1; 1 a:1; 1 @m; 9 <m; 2 a=1", ""},
		{"logged message overtakes a read after a fault", "fault; 1 a:1; 1 b=1 @m; 9 <m; 2 a=1", cycle},
		{"message overtakes a write's read after a fault", "fault; 1 a:1; 1 b=1; 1 @m; 9 <m; 2 a=1", cycle},
	} {
		got := ""
		if err := checkOrder(parseOrder(c.events)); err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.wantErr) || c.wantErr == "" && got != "" {
			t.Errorf("%s: got the error %q, want %q", c.name, got, c.wantErr)
		}
	}
}
