package invalidate

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pglogrepl"
)

// A batch is full at either of these sizes. One change may exceed them.
const (
	maxBatchEntries = 8192 // keys, or transactions
	maxBatchBytes   = 1 << 20
)

// batch is the work that a part of the stream causes. That part may begin and end within a transaction, because protocol
// 1 sends only committed transactions.
type batch struct {
	keys     []string
	keyBytes int
	purges   map[string]string // the cause for each prefix
	xids     []uint32          // the transactions that must be visible first
	commits  []time.Time       // of the transactions with keys that end in the batch
	end      pglogrepl.LSN     // the position once the batch is done, or 0 if it stays the same
}

func (b *batch) full() bool {
	return len(b.keys) >= maxBatchEntries || len(b.xids) >= maxBatchEntries || b.keyBytes >= maxBatchBytes
}

// binding is a rule, resolved for the layout of a table's tuples.
type binding struct {
	rule     *Rule
	columns  []int // the index in a tuple for each of the rule's columns, or -1 if it is missing
	identity bool  // all columns are part of the replica identity, so changes have their old values
}

// decoder turns the messages of pgoutput into batches.
type decoder struct {
	catalog  *catalog
	bindings map[uint32][]binding // by table

	// The current transaction.
	inTransaction bool
	xid           uint32
	hasWork       bool
	purged        map[string]bool // prefixes whose purge covers its remaining changes too

	key []byte // scratch space
}

func newDecoder(c *catalog) *decoder {
	return &decoder{catalog: c, bindings: map[uint32][]binding{}, purged: map[string]bool{}}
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
		clear(d.purged)
	case *pglogrepl.CommitMessage:
		d.inTransaction, b.end = false, max(b.end, m.TransactionEndLSN)
		if d.hasWork {
			b.commits = append(b.commits, m.CommitTime)
		}
	case *pglogrepl.RelationMessage:
		d.bind(m)
	case *pglogrepl.InsertMessage:
		d.addRow(b, m.RelationID, nil, m.Tuple, false)
	case *pglogrepl.UpdateMessage:
		d.addRow(b, m.RelationID, m.OldTuple, m.NewTuple, true)
	case *pglogrepl.DeleteMessage:
		d.addRow(b, m.RelationID, m.OldTuple, nil, true)
	case *pglogrepl.TruncateMessage:
		for _, oid := range m.RelationIDs {
			for _, rule := range d.catalog.rules[oid] {
				d.addPurge(b, rule, causeTruncate)
			}
		}
	}
	return nil
}

// bind resolves a table's rules for the layout that its following changes have. That layout may be older than the catalog.
func (d *decoder) bind(m *pglogrepl.RelationMessage) {
	const identityFlag = 1
	var bindings []binding
	for _, rule := range d.catalog.rules[m.RelationID] {
		x := binding{rule: rule, identity: true}
		for _, name := range rule.columns {
			i := slices.IndexFunc(m.Columns, func(c *pglogrepl.RelationMessageColumn) bool { return c.Name == name })
			x.columns, x.identity = append(x.columns, i), x.identity && i >= 0 && m.Columns[i].Flags&identityFlag != 0
		}
		bindings = append(bindings, x)
	}
	if bindings != nil {
		d.bindings[m.RelationID] = bindings
	}
}

// addRow adds the old and the new keys of a changed row. Either tuple may be nil. If the row existed before and there is
// no old tuple, its replica identity is unchanged.
func (d *decoder) addRow(b *batch, table uint32, before, after *pglogrepl.TupleData, existed bool) {
	for _, x := range d.bindings[table] {
		if d.purged[x.rule.prefix()] {
			continue
		}
		if existed && !x.identity || !d.addKey(b, x, before, nil) || !d.addKey(b, x, after, before) {
			d.addPurge(b, x.rule, causeUnknownKey)
		}
	}
}

// addKey adds the key of a tuple, unless the tuple is nil or a column is NULL. An unchanged TOAST value is taken from the
// old tuple. addKey reports whether the key is known.
func (d *decoder) addKey(b *batch, x binding, tuple, old *pglogrepl.TupleData) (known bool) {
	if tuple == nil {
		return true
	}
	d.key = append(d.key[:0], x.rule.prefix()...)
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
	}
	d.addTransaction(b)
	if last := len(b.keys) - 1; last < 0 || b.keys[last] != string(d.key) { // an update usually keeps its key
		b.keys, b.keyBytes = append(b.keys, string(d.key)), b.keyBytes+len(d.key)
	}
	return true
}

func (d *decoder) addPurge(b *batch, rule *Rule, cause string) {
	d.addTransaction(b)
	if b.purges == nil {
		b.purges = map[string]string{}
	}
	b.purges[rule.prefix()], d.purged[rule.prefix()] = cause, true
}

// addTransaction makes the batch wait until the current transaction is visible.
func (d *decoder) addTransaction(b *batch) {
	if d.hasWork = true; len(b.xids) == 0 || b.xids[len(b.xids)-1] != d.xid {
		b.xids = append(b.xids, d.xid)
	}
}
