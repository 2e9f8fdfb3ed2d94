package keyspace

import (
	"container/list"
	"math/bits"
)

// ghosts is a sample of the keys that a cache of twice the size would have, and this one has evicted. It has those whose hash is 0
// under mask. The zero value is empty.
type ghosts struct {
	mask   uint64
	byHash map[uint64]*list.Element
	order  list.List // of ghost, the oldest first
	bytes  int64
}

// ghost is an evicted key.
type ghost struct {
	hash   uint64
	bytes  int64
	expire int64
}

const (
	// wantGhosts is the size of the sample, within a factor of two, if evicted keys are as large as the others.
	wantGhosts = 2048
	maxGhosts  = 4 * wantGhosts
)

// weight returns the number of keys for which one ghost stands.
func (g *ghosts) weight() int64 { return int64(g.mask + 1) }

// add records an eviction from a cache that has the given keys and bytes left.
func (g *ghosts) add(x ghost, cachedKeys, cachedBytes int64) {
	g.setMask(1<<bits.Len64(uint64(cachedKeys/(2*wantGhosts))) - 1)
	if x.hash&g.mask != 0 {
		return
	}
	if g.byHash == nil {
		g.byHash = map[uint64]*list.Element{}
	}
	g.remove(x.hash)
	g.byHash[x.hash] = g.order.PushBack(x)
	g.bytes += x.bytes
	for len(g.byHash) > maxGhosts || g.bytes*g.weight() > cachedBytes {
		g.remove(g.order.Front().Value.(ghost).hash)
	}
}

// setMask thins out the sample for a larger mask. It begins a new one for a much smaller mask, and ignores a slightly smaller one.
func (g *ghosts) setMask(mask uint64) {
	if mask < g.mask/2 {
		*g = ghosts{mask: mask}
	}
	if mask <= g.mask {
		return
	}
	g.mask = mask
	for hash := range g.byHash {
		if hash&mask != 0 {
			g.remove(hash)
		}
	}
}

func (g *ghosts) remove(hash uint64) {
	if e := g.byHash[hash]; e != nil {
		g.bytes -= g.order.Remove(e).(ghost).bytes
		delete(g.byHash, hash)
	}
}

// has reports whether a key is a ghost that would not have expired by now.
func (g *ghosts) has(hash uint64, now int64) bool {
	e := g.byHash[hash]
	if e == nil {
		return false
	}
	expire := e.Value.(ghost).expire
	return expire == 0 || now <= expire
}
