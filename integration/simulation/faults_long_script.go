package simulation

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/larder-db/larder/engine/verdict"
	"github.com/larder-db/larder/integration/history"
)

// roundsScript runs ARGV[1] rounds of about roundSteps steps, and counts them in its key. A stopped script leaves none.
const roundsScript = `for round = 1, ARGV[1] do
	redis.call('INCR', KEYS[1])
	for i = 1, 100000 do end
end
return 'finished'`

const (
	roundSteps = 100_000
	// longRounds is the number of rounds after which the script needs a verdict.
	longRounds = verdict.Threshold / roundSteps
)

// stopScript runs a long script, and lowers script-max-steps on some nodes while it is in flight. Its key belongs to the
// workload of cold scripts, so the checks of replicas and copies cover it.
func stopScript(r *Run, s history.Step, rng *rand.Rand) (err error) {
	c := r.source.newClient(r.durableDB(coldDB))
	defer c.close()
	c.node = s.Nodes[0]
	var call sync.WaitGroup
	call.Go(func() { _, err = c.do(eval(roundsScript, "cold:{c}rounds", strconv.Itoa(longRounds+20))...) })
	time.Sleep(randomDuration(rng, 20*time.Millisecond))
	for _, i := range s.Nodes[:rng.IntN(len(s.Nodes)+1)] {
		_, _ = r.source.Members[i].Command("CONFIG", "SET", "script-max-steps", strconv.Itoa(verdict.Threshold+10*roundSteps)) // it may be down
	}
	call.Wait()
	r.source.broadcast("CONFIG", "SET", "script-max-steps", "0")
	if isStopped(err) {
		return nil
	}
	return err
}

// isStopped reports whether err is the reply of a script that has exceeded script-max-steps, or is refused because of that.
func isStopped(err error) bool {
	return err != nil && (strings.Contains(err.Error(), "used up its budget of steps") || strings.Contains(err.Error(), "stopped at a limit"))
}
