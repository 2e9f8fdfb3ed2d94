package transfer

import (
	"errors"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
)

var errMalformedPrefixes = errors.New("malformed reply to DB.PREFIXES")

// Prefixes returns the sizes of a database's keys by prefix. address is any node of a cluster.
func Prefixes(d *Dialer, address string, db int, q keyspace.PrefixQuery) (p keyspace.Prefixes, err error) {
	c, err := d.dial(address)
	if err != nil {
		return p, err
	}
	defer c.Close()
	if err := c.selectDB(db); err != nil {
		return p, err
	}
	args := []string{"DB.PREFIXES", "SEPARATOR", q.Separator, "DEPTH", strconv.Itoa(q.Depth)}
	if q.Samples != 0 {
		args = append(args, "SAMPLES", strconv.Itoa(q.Samples))
	}
	r, err := c.callStrings(args...)
	if err != nil {
		return p, err
	}
	if len(r.list) < 6 {
		return p, errMalformedPrefixes
	}
	p.Estimated, p.Unattributed = r.list[1].n == 1, float64(r.list[3].n)
	for _, row := range r.list[5].list {
		if len(row.list) < 4 {
			return p, errMalformedPrefixes
		}
		p.List = append(p.List, keyspace.PrefixUsage{
			Prefix: string(row.list[0].text), Keys: float64(row.list[1].n), Bytes: float64(row.list[2].n), WithoutTTL: float64(row.list[3].n),
		})
	}
	return p, nil
}
