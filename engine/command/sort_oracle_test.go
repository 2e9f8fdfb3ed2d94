package command

import (
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// Sorts random lists with random options. It avoids equal keys under BY with ALPHA, because their order with LIMIT depends on Redis's
// sorting algorithm.
func TestRandomSortsAgainstRedis(t *testing.T) {
	o := newOracle(t)
	rng := rand.New(rand.NewPCG(1, 2))
	of := func(words ...string) string { return words[rng.IntN(len(words))] }
	for i := range 200 {
		n := strconv.Itoa(i)
		if i%7 > 0 {
			o.Do("SET", "w_"+n, strconv.Itoa(rng.IntN(50)-10))
		}
		o.Do("SET", "t_"+n, strconv.Itoa(rng.IntN(10))+"-"+n)
	}
	for round := range long.Shrink(long.Or(300, 60), 12) {
		o.RESP(2 + round%2)
		list := []string{"RPUSH", "l"}
		for range rng.IntN(1 << rng.IntN(11)) {
			list = append(list, of("", " ", "+", "0", "-", "000")+strconv.Itoa(rng.IntN(200)))
		}
		o.Do("DEL", "l")
		if len(list) > 2 {
			o.Do(list...)
		}
		for range 20 {
			args := []string{of("SORT", "SORT", "SORT_RO"), "l"}
			switch rng.IntN(6) {
			case 0, 1:
				args = append(args, "BY", "w_*")
			case 2:
				args = append(args, "BY", "nosort")
			case 3:
				args = append(args, "ALPHA", "BY", "#*") // all weights are missing, so LIMIT would expose the sorting algorithm
			case 4:
				args = append(args, "ALPHA")
			}
			if rng.IntN(2) == 0 {
				args = append(args, of("DESC", "ASC"))
			}
			if rng.IntN(2) == 0 && (len(args) < 4 || args[3] != "BY") {
				args = append(args, "LIMIT", strconv.Itoa(rng.IntN(40)-3), strconv.Itoa(rng.IntN(40)-3))
			}
			for range rng.IntN(3) {
				args = append(args, "GET", of("#", "w_*", "t_*", "none"))
			}
			if args[0] == "SORT" && rng.IntN(4) == 0 {
				args = append(args, "STORE", "d")
			}
			o.Do(args...)
			o.Do("LRANGE", "d", "0", "-1")
			if t.Failed() {
				t.Fatalf("round %d", round)
			}
		}
	}
}
