package engine

import (
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// addLongElements makes a list, a stream and a sorted set so long that trimming drops nodes without reading them.
const addLongElements = `
	for i = 1, 150 do
		local v = string.rep('much', 200) .. i
		redis.pcall('RPUSH', KEYS[1], v)
		redis.pcall('XADD', KEYS[2], '*', 'name', v)
		redis.pcall('ZADD', KEYS[3], i, v .. ARGV[1])
	end`

// addOrTrim returns a random command that adds or removes many elements.
func (g *generator) addOrTrim(list, stream, zset string) []string {
	switch g.r.IntN(12) {
	case 0:
		return []string{"LTRIM", list, "150", "160"}
	case 1, 2:
		return []string{"LTRIM", list, "0", "-300"}
	case 3:
		return []string{"XTRIM", stream, "MAXLEN", g.number(20)}
	case 4, 5:
		return []string{"XTRIM", stream, "MAXLEN", "150"}
	case 6:
		return []string{"ZREMRANGEBYRANK", zset, "20", "-10"}
	}
	return []string{"EVAL", addLongElements, "3", list, stream, zset, g.number(5)}
}

// TestTwinsTrimLongCollections checks that two engines keep the same replies and digests when long collections are trimmed while one of the
// engines has them only on disk.
func TestTwinsTrimLongCollections(t *testing.T) {
	w := newTwins(t, 4, 60)
	w.g.long = true
	for i := range long.Shrink(long.Or(24, 12), 3) {
		for range w.g.r.IntN(12) {
			w.apply()
		}
		if i%2 == 0 {
			w.checkpoint()
			w.troubled.chill()
		} else {
			w.compare(w.trouble())
		}
	}
	w.compare("all")
	w.plain.close()
	w.troubled.close()
}
