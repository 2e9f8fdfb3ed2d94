package engine

import (
	"fmt"
	"slices"
)

// named returns a random FIELDS clause.
func (g *generator) named() []string {
	fields := g.many(g.member)
	return append([]string{"FIELDS", fmt.Sprint(len(fields))}, fields...)
}

// fields returns a random command on the TTLs of a hash's fields. Most of the TTLs expire during the test.
func (g *generator) fields(h string) []string {
	condition := [][]string{nil, nil, nil, {"NX"}, {"XX"}, {"GT"}, {"LT"}}[g.r.IntN(7)]
	at := fmt.Sprint(g.clock + int64(g.r.IntN(3000)) - 20)
	switch n := g.r.IntN(40); {
	case n < 8:
		return slices.Concat([]string{"HPEXPIRE", h, g.number(3000)}, condition, g.named())
	case n < 12:
		return slices.Concat([]string{"HPEXPIREAT", h, at}, condition, g.named())
	case n < 14:
		return append([]string{"HPERSIST", h}, g.named()...)
	case n < 24:
		pairs := g.many(g.member, g.value)
		expiry := [][]string{nil, {"KEEPTTL"}, {"PX", g.number(2000)}, {"PXAT", at}}[g.r.IntN(4)]
		return slices.Concat([]string{"HSETEX", h}, expiry, []string{"FIELDS", fmt.Sprint(len(pairs) / 2)}, pairs)
	case n < 26:
		return slices.Concat([]string{"HGETEX", h}, [][]string{{"PERSIST"}, {"PX", g.number(2000)}}[g.r.IntN(2)], g.named())
	case n < 28:
		return append([]string{"HGETDEL", h}, g.named()...)
	case n < 31:
		return append([]string{"HPTTL", h}, g.named()...)
	case n < 33:
		return []string{"HSCAN", h, "0", "COUNT", "50"}
	case n < 35:
		return []string{"HRANDFIELD", h, "7"}
	case n < 37:
		return []string{"EXISTS", h}
	case n < 38:
		return []string{"HINCRBY", h, g.member(), "3"}
	}
	return []string{"HLEN", h}
}

// members returns a random command on the TTLs of a set's members.
func (g *generator) members(s string) []string {
	condition := [][]string{nil, nil, nil, {"NX"}, {"XX"}, {"GT"}, {"LT"}}[g.r.IntN(7)]
	named := g.named()
	named[0] = "MEMBERS"
	switch n := g.r.IntN(20); {
	case n < 6:
		return slices.Concat([]string{"SPEXPIRE", s, g.number(3000)}, condition, named)
	case n < 8:
		return append([]string{"SPERSIST", s}, named...)
	case n < 14:
		expiry := [][]string{nil, {"KEEPTTL"}, {"PX", g.number(2000)}}[g.r.IntN(3)]
		return slices.Concat([]string{"SADDEX", s}, expiry, named)
	case n < 16:
		return append([]string{"SPTTL", s}, named...)
	case n < 17:
		return []string{"SPOP", s, "3"}
	case n < 18:
		return []string{"SMOVE", s, s + "moved", g.member()}
	}
	return []string{"SCARD", s}
}
