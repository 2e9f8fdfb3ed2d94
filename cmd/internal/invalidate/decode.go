package invalidate

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/larder-db/larder/internal/keyshape"
)

// A batch is full at either of these sizes. One change may exceed them.
const (
	maxBatchEntries = 8192 // keys, or transactions
	maxBatchBytes   = 1 << 20
)

// batch is the work that a part of the stream causes. That part may begin and end within a transaction, because protocol
// 1 sends only committed transactions.
type batch struct {
	rules    []ruleWork // by the rule's index, or nil if there is no work
	keys     int
	keyBytes int
	xids     []uint32      // the transactions that must be visible first
	commits  []time.Time   // of the transactions with keys that end in the batch
	end      pglogrepl.LSN // the position once the batch is done, or 0 if it stays the same
	// needsCatalog is set if the decoder waits for a catalog that reflects the last of xids.
	needsCatalog bool
}

// ruleWork is the part of a batch that concerns one rule.
type ruleWork struct {
	keys       []string
	values     [][]byte // the columns of further keys, which are not in UTF-8 yet
	truncated  bool
	unknownKey bool
	hasColon   bool // in a value that the rule's purges do not cover
}

func (b *batch) full() bool {
	return b.keys >= maxBatchEntries || len(b.xids) >= maxBatchEntries || b.keyBytes >= maxBatchBytes
}

// addTransaction makes the batch wait until a transaction is visible.
func (b *batch) addTransaction(xid uint32) {
	if len(b.xids) == 0 || b.xids[len(b.xids)-1] != xid {
		b.xids = append(b.xids, xid)
	}
}

// binding is a rule, resolved for the layout of a table's tuples.
type binding struct {
	target
	columns  []int // the index in a tuple for each of the rule's columns, or -1 if it is missing
	identity bool  // all columns are part of the replica identity, so changes have their old values
}

// decoder turns the messages of pgoutput into batches.
type decoder struct {
	catalog *catalog
	names   map[string]string // see encodeNames
	convert bool              // values other than ASCII must be converted to UTF-8
	// layouts has the latest Relation message of each table in the catalog, and bindings caches its resolved rules.
	layouts  map[uint32]*pglogrepl.RelationMessage
	bindings map[uint32][]binding
	// awaitsCatalog is set while decoding must pause, because the catalog may be older than the current transaction.
	awaitsCatalog bool

	// The current transaction.
	inTransaction bool
	xid           uint32
	hasWork       bool
	truncated     []bool // for each rule, whether a purge covers the remaining changes too

	// Scratch space.
	key    []byte
	values [][]byte
}

func newDecoder(c *catalog, names map[string]string, convert bool) *decoder {
	return &decoder{
		catalog: c, names: names, convert: convert, truncated: make([]bool, len(c.rules)),
		layouts: map[uint32]*pglogrepl.RelationMessage{}, bindings: map[uint32][]binding{},
	}
}

// setCatalog replaces the catalog.
func (d *decoder) setCatalog(c *catalog) {
	d.catalog, d.awaitsCatalog = c, d.awaitsCatalog && !c.snapshot.sees(d.xid)
	clear(d.bindings)
	for oid := range d.layouts {
		if c.targets[oid] == nil && !d.awaitsCatalog { // PostgreSQL sends the layout again if the table is attached later
			delete(d.layouts, oid)
		}
	}
}

// keepalive records that the server has sent everything up to lsn. Without it, a slot on idle tables would retain WAL.
func (d *decoder) keepalive(b *batch, lsn pglogrepl.LSN) {
	if !d.inTransaction {
		b.end = max(b.end, lsn)
	}
}

// decode adds the work of one message to b.
func (d *decoder) decode(b *batch, data []byte) error {
	if len(data) == 0 {
		return errors.New("PostgreSQL sent an empty replication message")
	}
	message, err := pglogrepl.Parse(data)
	if err != nil {
		return fmt.Errorf("decode the replication message %q: %w", data[0], err)
	}
	switch m := message.(type) {
	case *pglogrepl.BeginMessage:
		d.inTransaction, d.xid, d.hasWork = true, m.Xid, false
		clear(d.truncated)
	case *pglogrepl.CommitMessage:
		d.inTransaction, b.end = false, max(b.end, m.TransactionEndLSN)
		if d.hasWork {
			b.commits = append(b.commits, m.CommitTime)
		}
	case *pglogrepl.RelationMessage:
		// PostgreSQL sends this before a table's first change, and after each change of its schema. The table may be a
		// partition that the catalog does not have yet.
		if !d.catalog.snapshot.sees(d.xid) {
			d.awaitsCatalog, b.needsCatalog = true, true
			b.addTransaction(d.xid)
		}
		if delete(d.bindings, m.RelationID); d.awaitsCatalog || d.catalog.targets[m.RelationID] != nil {
			d.layouts[m.RelationID] = m
		}
	case *pglogrepl.InsertMessage:
		d.addRow(b, m.RelationID, nil, m.Tuple, false)
	case *pglogrepl.UpdateMessage:
		d.addRow(b, m.RelationID, m.OldTuple, m.NewTuple, true)
	case *pglogrepl.DeleteMessage:
		d.addRow(b, m.RelationID, m.OldTuple, nil, true)
	case *pglogrepl.TruncateMessage:
		for _, oid := range m.RelationIDs {
			for _, t := range d.catalog.targets[oid] {
				d.work(b, t.rule).truncated, d.truncated[t.rule.index] = true, true
			}
		}
	}
	return nil
}

// bind returns a table's rules, resolved for the layout that its changes have. That layout may be older than the catalog.
func (d *decoder) bind(table uint32) []binding {
	const identityFlag = 1
	bindings := d.bindings[table]
	if bindings != nil {
		return bindings
	}
	var columns []*pglogrepl.RelationMessageColumn
	if layout := d.layouts[table]; layout != nil {
		columns = layout.Columns
	}
	for _, t := range d.catalog.targets[table] {
		x := binding{target: t, identity: true}
		for _, name := range t.rule.columns {
			i := slices.IndexFunc(columns, func(c *pglogrepl.RelationMessageColumn) bool { return c.Name == d.names[name] })
			x.columns, x.identity = append(x.columns, i), x.identity && i >= 0 && columns[i].Flags&identityFlag != 0
		}
		bindings = append(bindings, x)
		d.bindings[table] = bindings
	}
	return bindings
}

// addRow adds the old and the new keys of a changed row. Either tuple may be nil. If the row existed before and there is
// no old tuple, its replica identity is unchanged.
func (d *decoder) addRow(b *batch, table uint32, before, after *pglogrepl.TupleData, existed bool) {
	for _, x := range d.bind(table) {
		if d.truncated[x.rule.index] {
			continue
		}
		// The new key is added even if the old one is unknown: they are usually equal, and the purge may be throttled.
		if x.opaque || !d.addKey(b, x, before, nil) || !d.addKey(b, x, after, before) || existed && !x.identity {
			d.work(b, x.rule).unknownKey = true
		}
	}
}

// addKey adds the key of a tuple, unless the tuple is nil or a column is NULL. An unchanged TOAST value is taken from the
// old tuple. addKey reports whether the key is known.
func (d *decoder) addKey(b *batch, x binding, tuple, old *pglogrepl.TupleData) (known bool) {
	if tuple == nil {
		return true
	}
	d.key, d.values = append(d.key[:0], x.rule.prefix()...), d.values[:0]
	convert, hasColon := false, false
	for n, i := range x.columns {
		if i < 0 || i >= len(tuple.Columns) {
			return false
		}
		value := tuple.Columns[i]
		if value.DataType == pglogrepl.TupleDataTypeToast && old != nil && i < len(old.Columns) {
			value = old.Columns[i]
		}
		if value.DataType == pglogrepl.TupleDataTypeNull {
			return true
		}
		if value.DataType != pglogrepl.TupleDataTypeText || len(d.key)+len(value.Data) > maxKeyBytes {
			return false
		}
		d.key = append(append(d.key, value.Data...), x.rule.literals[n+1]...)
		hasColon = hasColon || x.rule.textShapes[n] == keyshape.Word && bytes.IndexByte(value.Data, ':') >= 0
		if d.convert {
			d.values, convert = append(d.values, value.Data), convert || !isASCII(value.Data)
		}
	}
	work := d.work(b, x.rule)
	work.hasColon = work.hasColon || hasColon
	switch {
	case convert:
		for _, value := range d.values {
			work.values = append(work.values, append([]byte{}, value...)) // not nil, which would be NULL
		}
	case len(work.keys) > 0 && work.keys[len(work.keys)-1] == string(d.key): // an update usually keeps its key
		return true
	default:
		work.keys = append(work.keys, string(d.key))
	}
	b.keys, b.keyBytes = b.keys+1, b.keyBytes+len(d.key)
	return true
}

// work returns a rule's part of the batch, and makes the batch wait until the current transaction is visible.
func (d *decoder) work(b *batch, rule *Rule) *ruleWork {
	d.hasWork = true
	if b.addTransaction(d.xid); b.rules == nil {
		b.rules = make([]ruleWork, len(d.catalog.rules))
	}
	return &b.rules[rule.index]
}
