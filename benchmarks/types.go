package main

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
)

// typeComparisons pairs commands on the Redis 8 types with a GET or SET of the same size. The commands contain no quotes, which would
// break redis-benchmark's CSV output.
var typeComparisons = []struct {
	name          string
	minRatio      float64
	typed, simple []string
}{
	{"JSON.GET of a field of 2 KB, beside GET of 2 KB", 0.7, []string{"JSON.GET", "document", "$.user.name"}, []string{"GET", "text"}},
	{"JSON.SET of a field of 2 KB, beside SET of 2 KB", 0.6, []string{"JSON.SET", "document", "$.user.age", "43"}, []string{"SET", "text", strings.Repeat("x", len(typeDocument))}},
	{"BF.EXISTS, beside GET", 0.9, []string{"BF.EXISTS", "filter", "memb__rand_int__"}, []string{"GET", "memb__rand_int__"}},
}

// typeDocument is a JSON document of 2 KB.
var typeDocument = `{"user":{"name":"memb000000000001","age":42},"tags":[` + strings.Repeat(`"a tag of twenty byte",`, 83) + `"the last one"]}`

// types runs typeComparisons on one server, in interleaved rounds.
func (b *bench) types() error {
	s, err := b.startLarder("--appendfsync", "everysec")
	if err != nil {
		return err
	}
	defer s.destroy()
	if err := b.runCommand(s, '+', "JSON.SET", "document", "$", typeDocument); err != nil {
		return err
	}
	if err := b.runCommand(s, '+', "SET", "text", typeDocument); err != nil {
		return err
	}
	if err := b.runCommand(s, '+', "BF.RESERVE", "filter", "0.001", strconv.Itoa(b.sizes.members)); err != nil {
		return err
	}
	for _, add := range []func(out []byte, i int) []byte{
		func(out []byte, i int) []byte {
			return appendCommand(out, []byte("BF.ADD"), []byte("filter"), memberOf(i))
		},
		func(out []byte, i int) []byte { return appendCommand(out, []byte("APPEND"), memberOf(i), []byte("1")) },
	} {
		err := b.runPipelined(s, b.sizes.members, func(out []byte, _ *rand.Rand, _ []byte, i int) []byte { return add(out, i) }, 0, isInteger)
		if err != nil {
			return err
		}
	}
	for _, x := range typeComparisons {
		for _, pipeline := range []int{1, 16} {
			var rates [2][]float64
			requests := strconv.Itoa(int(b.sizes.seconds.Seconds() * float64(40_000+10_000*pipeline)))
			for range b.rounds {
				for i, command := range [][]string{x.typed, x.simple} {
					if err := b.awaitAllIdle(s); err != nil {
						return err
					}
					one, err := b.redisBenchmarkWith(s, append([]string{"-P", strconv.Itoa(pipeline), "-n", requests, "-r", strconv.Itoa(b.sizes.members)}, command...)...)
					if err != nil {
						return err
					}
					rates[i] = append(rates[i], one.rate)
				}
			}
			b.report.ratioOfRounds(fmt.Sprintf("%s, pipeline %d", x.name, pipeline), "/s", rates[0], rates[1], x.minRatio, false)
		}
	}
	return nil
}
