package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

// fillScript sets the keys k:ARGV[1] to k:ARGV[2] to values that begin with their numbers and do not compress. Every
// fourth key has a TTL of two seconds, and the others one of a day.
const fillScript = `for i = tonumber(ARGV[1]), tonumber(ARGV[2]) do
	local value = i .. ':'
	for part = 1, 2 + i % 24 do value = value .. redis.sha1hex(value) end
	redis.call('SET', 'k:' .. i, value, 'EX', i % 4 == 0 and 2 or 86400)
end
return 'OK'`

// A full cache evicts and expires keys while its nodes lose power in turn. No write is refused, a key has its own value
// or none, and the replicas end with the same data.
func TestFullCacheUnderPowerFailures(t *testing.T) {
	long.Test(t, "writes three times the capacity of three nodes")
	simulate(t, func(t *testing.T) {
		const maxdisk, batch, batches = 8 << 20, 200, 200
		r := newRegion(t, 3, 1, "--maxdisk", strconv.Itoa(maxdisk), "--maxmemory", "12mb", "--maxmemory-policy", "allkeys-lru")
		r.start()
		random := rand.New(rand.NewPCG(1, 2))
		for i := range batches {
			r.expect("OK", "EVAL", fillScript, "0", strconv.Itoa(i*batch), strconv.Itoa((i+1)*batch-1))
			time.Sleep(50 * time.Millisecond)
			number := strconv.Itoa(random.IntN((i + 1) * batch))
			if reply := r.mustDo("GETRANGE", "k:"+number, "0", strconv.Itoa(len(number))); reply.Text != "" && reply.Text != number+":" {
				t.Fatalf("k:%s begins with %q", number, reply.Text)
			}
			if i%40 == 39 {
				victim := r.Members[random.IntN(len(r.Members))]
				if leader := slices.IndexFunc(r.Members, (*Node).IsLeader); i%80 == 39 && leader >= 0 {
					victim = r.Members[leader]
				}
				victim.crash(random.IntN(100), random.Uint64())
				victim.Start()
				check(t, r.AwaitHealthy())
			}
		}
		time.Sleep(5 * time.Second)
		check(t, awaitSameData(r.Members))
		keys, _ := strconv.Atoi(r.mustDo("DBSIZE").Text)
		if keys < batch*batches/10 || keys > batch*batches/2 {
			t.Errorf("%d of %d keys are left", keys, batch*batches)
		}
		for i := batch*batches - batch; i < batch*batches; i++ {
			r.expect(fmt.Sprint(min(i%4, 1)), "EXISTS", fmt.Sprint("k:", i))
		}
		for _, n := range r.Members {
			store, _ := strconv.Atoi(n.info("store_bytes_on_disk"))
			if store == 0 || store > maxdisk {
				t.Errorf("the store of %s has %d bytes", n.name(), store)
			}
		}
	})
}
