package engine

import (
	"fmt"
	"strings"
)

// document returns a random JSON value. Most are small, and some are large enough to be stored in pieces.
func (g *generator) document(depth int) string {
	switch n := g.r.IntN(12); {
	case n < 2 || depth == 0:
		return g.number(1000)
	case n < 3:
		return fmt.Sprintf("%d.%d", g.r.IntN(9), g.r.IntN(99))
	case n < 5:
		return fmt.Sprintf("%q", g.value())
	case n < 6:
		return []string{"null", "true", "false", "{}", "[]"}[g.r.IntN(5)]
	case n < 9:
		list := make([]string, g.r.IntN(8))
		for i := range list {
			list[i] = g.document(depth - 1)
		}
		return "[" + strings.Join(list, ",") + "]"
	}
	members := make([]string, 1+g.r.IntN(6))
	for i := range members {
		members[i] = fmt.Sprintf("%q:%s", g.name(), g.document(depth-1))
	}
	return "{" + strings.Join(members, ",") + "}"
}

func (g *generator) name() string { return string(rune('a' + g.r.IntN(5))) }

func (g *generator) path() string {
	return []string{"$", "$." + g.name(), "$.." + g.name(), "$." + g.name() + "." + g.name(), "$.*", "." + g.name(), "$..[0]", "$." + g.name() + "[" + g.number(4) + "]",
		"$..[?(@." + g.name() + ">" + g.number(500) + ")]", "$..*"}[g.r.IntN(10)]
}

// filters returns a random command on a Bloom filter. Some filters grow large enough to be stored in pieces.
func (g *generator) filters(k string) []string {
	switch n := g.r.IntN(20); {
	case n < 1:
		return []string{"BF.RESERVE", k, "0.001", []string{"10", "100", "1000000"}[g.r.IntN(3)]}
	case n < 2:
		return []string{"DEL", k}
	case n < 3:
		return []string{"COPY", k, k + "2", "REPLACE"}
	case n < 12:
		return append([]string{"BF.MADD", k}, g.many(g.member)...)
	case n < 14:
		return []string{"BF.INFO", k}
	case n < 15:
		return []string{"BF.SCANDUMP", k, "1"}
	}
	return append([]string{"BF.MEXISTS", k}, g.many(g.member)...)
}

// counts returns a random command on a count-min sketch. Some sketches are large enough to be stored in pieces.
func (g *generator) counts(k string) []string {
	switch n := g.r.IntN(20); {
	case n < 2:
		return []string{"CMS.INITBYDIM", k, []string{"100", "90000"}[g.r.IntN(2)], "5", "CELL_SIZE", []string{"1", "4", "4", "8"}[g.r.IntN(4)]}
	case n < 3:
		return []string{"DEL", k}
	case n < 4:
		return []string{"CMS.MERGE", k, "2", k, "counts1", "WEIGHTS", "1", g.number(3)}
	case n < 14:
		return append([]string{"CMS.INCRBY", k}, g.many(g.member, func() string { return g.number(9) })...)
	}
	return append([]string{"CMS.QUERY", k}, g.many(g.member)...)
}

// tops returns a random command on a top-k sketch. The items outnumber its capacity, so that its random decay matters.
func (g *generator) tops(k string) []string {
	switch n := g.r.IntN(20); {
	case n < 2:
		return []string{"TOPK.RESERVE", k, "10", []string{"5", "40000"}[g.r.IntN(2)], "4", "0.9"}
	case n < 3:
		return []string{"DEL", k}
	case n < 8:
		return append([]string{"TOPK.INCRBY", k}, g.many(g.member, func() string { return g.number(900) })...)
	case n < 16:
		return append([]string{"TOPK.ADD", k}, g.many(g.member)...)
	case n < 18:
		return []string{"TOPK.LIST", k, "WITHCOUNT"}
	}
	return append([]string{"TOPK.COUNT", k}, g.many(g.member)...)
}

// digests returns a random command on a t-digest. Some digests are large enough to be stored in pieces.
func (g *generator) digests(k string) []string {
	switch n := g.r.IntN(20); {
	case n < 2:
		return []string{"TDIGEST.CREATE", k, "COMPRESSION", []string{"1", "10", "100", "30000"}[g.r.IntN(4)]}
	case n < 3:
		return []string{"DEL", k}
	case n < 4:
		return []string{"TDIGEST.RESET", k}
	case n < 6:
		return []string{"TDIGEST.MERGE", k, "2", k, "digest1"}
	case n < 15:
		return append([]string{"TDIGEST.ADD", k}, g.many(func() string { return g.number(1_000_000) })...)
	case n < 16:
		return []string{"TDIGEST.INFO", k}
	case n < 17:
		return []string{"TDIGEST.TRIMMED_MEAN", k, "0.1", "0.9"}
	case n < 18:
		return []string{"TDIGEST.RANK", k, g.number(1_000_000), g.number(1_000_000)}
	}
	return []string{"TDIGEST.QUANTILE", k, "0", "0.1", "0.5", "0.99", "1"}
}

// cuckoos returns a random command on a cuckoo filter. Some filters grow large enough to be stored in pieces.
func (g *generator) cuckoos(k string) []string {
	switch n := g.r.IntN(20); {
	case n < 1:
		return []string{"CF.RESERVE", k, []string{"8", "100", "2000000"}[g.r.IntN(3)], "EXPANSION", g.number(3)}
	case n < 2:
		return []string{"CF.COMPACT", k}
	case n < 5:
		return []string{"CF.DEL", k, g.member()}
	case n < 12:
		return append([]string{"CF.INSERT", k, "ITEMS"}, g.many(g.member)...)
	case n < 14:
		return append([]string{"CF.INSERTNX", k, "ITEMS"}, g.many(g.member)...)
	case n < 16:
		return []string{"CF.INFO", k}
	}
	return append([]string{"CF.MEXISTS", k}, g.many(g.member)...)
}

// documents returns a random command on a JSON document.
func (g *generator) documents(k string) []string {
	path := g.path()
	switch n := g.r.IntN(40); {
	case n < 5:
		return []string{"JSON.SET", k, "$", g.document(4)}
	case n < 13:
		return []string{"JSON.SET", k, path, g.document(2)}
	case n < 14:
		return []string{"JSON.SET", k, "$." + g.name(), `"` + strings.Repeat("long", g.r.IntN(300_000)) + `"`}
	case n < 16:
		return []string{"JSON.DEL", k, path}
	case n < 18:
		return []string{"JSON.MERGE", k, path, g.document(2)}
	case n < 21:
		return []string{"JSON.NUMINCRBY", k, path, g.number(50)}
	case n < 22:
		return []string{[]string{"JSON.NUMMULTBY", "JSON.NUMPOWBY"}[g.r.IntN(2)], k, path, "1.5"}
	case n < 25:
		return []string{"JSON.ARRAPPEND", k, path, g.document(1), g.document(1)}
	case n < 26:
		return []string{"JSON.ARRINSERT", k, path, "0", g.document(1)}
	case n < 28:
		return []string{"JSON.ARRPOP", k, path, g.number(3)}
	case n < 29:
		return []string{"JSON.ARRTRIM", k, path, "0", g.number(9)}
	case n < 30:
		return []string{"JSON.CLEAR", k, path}
	case n < 31:
		return []string{"JSON.TOGGLE", k, path}
	case n < 32:
		return []string{"JSON.STRAPPEND", k, path, `"more"`}
	case n < 33:
		return []string{"PEXPIRE", k, g.number(3000)}
	case n < 34:
		return []string{"COPY", k, k + "2", "REPLACE"}
	case n < 36:
		return []string{"JSON.GET", k, path}
	}
	return []string{"JSON.TYPE", k, path}
}
