package transfer

import (
	"bytes"
	"slices"
)

// SampledKey is a key that stands for Weight keys of its database.
type SampledKey struct {
	Name   string
	Bytes  int64 // by MEMORY USAGE
	HasTTL bool
	Weight float64
}

// sampleBatch is the number of keys that SampleKeys asks about in one pipeline.
const sampleBatch = 250

// SampleKeys calls visit for about n random keys of a database, or for all if it has no more, and reports whether it has. It reads no
// values, and counts as no use of the keys.
func SampleKeys(d *Dialer, address string, db, n int, visit func(SampledKey)) (isComplete bool, err error) {
	t, err := Connect(d, address)
	if t != nil {
		defer t.Close()
	}
	if err != nil {
		return false, err
	}
	masters := t.masters()
	sizes, total := make([]int64, len(masters)), int64(0)
	for i, master := range masters {
		r, err := t.callNode(master, db, []byte("DBSIZE"))
		if err != nil {
			return false, err
		}
		sizes[i], total = r.n, total+r.n
	}
	isComplete = total <= int64(n)
	for i, master := range masters {
		err := t.withControlConn(master, db, func(c *conn) error {
			if isComplete {
				return c.describeAllKeys(visit)
			}
			return c.describeRandomKeys(sizes[i], (sizes[i]*int64(n)+total-1)/total, visit)
		})
		if err != nil {
			return false, err
		}
	}
	return isComplete, nil
}

// describeAllKeys calls visit for each key of the selected database.
func (c *conn) describeAllKeys(visit func(SampledKey)) error {
	seen := map[string]bool{} // SCAN may repeat keys
	for cursor := "0"; ; {
		r, err := c.callStrings("SCAN", cursor, "COUNT", "250")
		if err != nil {
			return err
		}
		if len(r.list) != 2 {
			return ServerError("ERR malformed reply to SCAN")
		}
		var keys [][]byte
		for _, key := range r.list[1].list {
			if !seen[string(key.text)] {
				seen[string(key.text)] = true
				keys = append(keys, bytes.Clone(key.text))
			}
		}
		cursor = string(r.list[0].text)
		if err := c.describeKeys(keys, 1, visit); err != nil || cursor == "0" {
			return err
		}
	}
}

// describeRandomKeys calls visit for n random keys of the selected database, which has the given size.
func (c *conn) describeRandomKeys(size, n int64, visit func(SampledKey)) error {
	for left := n; left > 0; left -= sampleBatch {
		var q commandBatch
		for range min(left, sampleBatch) {
			q.add([]byte("RANDOMKEY"))
		}
		var keys [][]byte
		err := c.callBatch(&q, func(_ int, r reply, refused ServerError) error {
			if refused != "" {
				return refused
			}
			if !r.null {
				keys = append(keys, bytes.Clone(r.text))
			}
			return nil
		})
		if err == nil {
			err = c.describeKeys(keys, float64(size)/float64(n), visit)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// describeKeys calls visit for those of the keys that still exist.
func (c *conn) describeKeys(keys [][]byte, weight float64, visit func(SampledKey)) error {
	for part := range slices.Chunk(keys, sampleBatch) {
		var q commandBatch
		for _, key := range part {
			q.add([]byte("MEMORY"), []byte("USAGE"), key)
			q.add([]byte("PTTL"), key)
		}
		var size int64
		err := c.callBatch(&q, func(i int, r reply, refused ServerError) error {
			switch {
			case refused != "":
				return refused
			case i%2 == 0:
				size = r.n
			case size > 0 && r.n != -2:
				visit(SampledKey{Name: string(part[i/2]), Bytes: size, HasTTL: r.n >= 0, Weight: weight})
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
