package command

import (
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// After random adds and merges, the stored string is identical to redis-server's.
func TestHyperLogLogBytesMatchRedis(t *testing.T) {
	o := newOracle(t)
	r := rand.New(rand.NewPCG(3, 4))
	keys := []string{"a", "b", "c", "d"}
	for step := range long.Or(1500, 500) {
		key := keys[r.IntN(len(keys))]
		switch r.IntN(12) {
		case 0:
			o.Do("PFMERGE", keys[r.IntN(len(keys))], key, keys[r.IntN(len(keys))])
		case 1:
			o.Do("DEL", key)
		default:
			args := []string{"PFADD", key}
			for range r.IntN(60) {
				args = append(args, strconv.Itoa(r.IntN(1<<uint(4+r.IntN(20)))))
			}
			o.Do(args...)
		}
		o.CompareKey(key)
		if step%50 == 0 {
			o.Do("PFCOUNT", "a", "b", "c", "d")
			o.Do("COPY", key, "copy") // count a copy, because redis-server caches the estimate in the key
			o.Do("PFCOUNT", "copy")
			o.Do("DEL", "copy")
		}
	}
}
