package engine

import "fmt"

// entryID returns a random ID that may exist. Generated IDs have the timestamp of their log entry.
func (g *generator) entryID() string {
	return fmt.Sprint(max(g.clock-int64(g.r.IntN(3000)), 0), "-", g.r.IntN(3))
}

// stream returns a random command on a stream. Deletions are rare, so that some streams grow large.
func (g *generator) stream(x string) []string {
	if g.r.IntN(3) == 0 {
		return g.streamGroup(x, "group"+g.number(2), "consumer"+g.number(5))
	}
	switch n := g.r.IntN(40); {
	case n < 20:
		return append([]string{"XADD", x, "*"}, g.many(g.member, g.value)...)
	case n < 26:
		return []string{"XADD", x, "*", "sensor", g.number(30), "value", g.value()}
	case n < 28:
		return []string{"XADD", x, "MAXLEN", "~", g.number(900), "*", "sensor", g.number(30), "value", g.value()}
	case n < 31:
		return []string{"XDEL", x, g.entryID(), g.entryID(), g.entryID()}
	case n < 32:
		return []string{"XTRIM", x, "MINID", g.entryID()}
	case n < 33:
		return []string{"XSETID", x, fmt.Sprint(g.clock, "-5")}
	case n < 36:
		return []string{"XRANGE", x, g.entryID(), "+", "COUNT", g.number(60)}
	case n < 38:
		return []string{"XREVRANGE", x, "+", g.entryID()}
	}
	return []string{"XLEN", x}
}

func (g *generator) streamGroup(x, group, consumer string) []string {
	if !g.portable && g.r.IntN(6) == 0 {
		return g.queue(x, group, consumer)
	}
	switch n := g.r.IntN(40); {
	case n < 5:
		return []string{"XGROUP", "CREATE", x, group, "0", "MKSTREAM"}
	case n < 15:
		return []string{"XREADGROUP", "GROUP", group, consumer, "COUNT", g.number(300), "STREAMS", x, ">"}
	case n < 17:
		return []string{"XREADGROUP", "GROUP", group, consumer, "COUNT", g.number(30), "STREAMS", x, g.entryID()}
	case n < 25:
		return append([]string{"XACK", x, group}, g.many(g.entryID)...)
	case n < 28:
		return []string{"XAUTOCLAIM", x, group, consumer, g.number(400), g.entryID(), "COUNT", g.number(100)}
	case n < 30:
		return []string{"XCLAIM", x, group, consumer, "0", g.entryID(), g.entryID(), "FORCE"}
	case n < 31:
		return []string{"XGROUP", "SETID", x, group, g.entryID()}
	case n < 32:
		return []string{"XGROUP", "DELCONSUMER", x, group, consumer}
	case n < 33 && g.r.IntN(4) == 0:
		return []string{"XGROUP", "DESTROY", x, group}
	case n < 36:
		return []string{"XPENDING", x, group, "-", "+", "1000", consumer}
	}
	return []string{"XINFO", "STREAM", x, "FULL", "COUNT", "200"}
}

// queue returns a random command that redelivers or deduplicates stream messages.
func (g *generator) queue(x, group, consumer string) []string {
	switch n := g.r.IntN(20); {
	case n < 4:
		return []string{"XNACK", x, group, []string{"SILENT", "FAIL", "FATAL"}[g.r.IntN(3)], "IDS", "3", g.entryID(), g.entryID(), g.entryID(), "FORCE"}
	case n < 12:
		return []string{"XREADGROUP", "GROUP", group, consumer, "COUNT", g.number(50), "MAXSIZE", g.number(2000), "CLAIM", g.number(900), "STREAMS", x, ">"}
	case n < 13:
		return []string{"XCFGSET", x, "IDMP-MAXSIZE", g.number(20), "IDMP-DURATION", "1"}
	}
	return []string{"XADD", x, "IDMP", "producer" + g.number(4), g.number(30), "*", "sensor", g.number(30)}
}

// move returns a random command that moves elements between lists or sorted sets.
func (g *generator) move(l, z, toList, toZSet string) []string {
	ends := []string{"LEFT", "RIGHT"}
	switch n := g.r.IntN(10); {
	case n < 5:
		return []string{"LMOVEM", l, toList, ends[g.r.IntN(2)], ends[g.r.IntN(2)], "COUNT", g.number(60), []string{"OBO", "BULK"}[g.r.IntN(2)]}
	case n < 8:
		return []string{"ZMOVE", z, toZSet, "BYSCORE", g.number(100), "+inf", "COUNT", g.number(90)}
	}
	return []string{"ZMOVEMEMBER", z, toZSet, "MEMBERS", "3", g.member(), g.member(), g.member()}
}
