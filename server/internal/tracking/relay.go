package tracking

import (
	"strconv"

	"github.com/tidwall/redcon"
)

// A node that applies no recent changes of a shard subscribes to them at the leader, where it is a client in BCAST mode. The leader
// sends an array with the database and the name of each changed key, or a push that invalidates all keys. Nodes may subscribe to each
// other, so none passes on what it receives.

// ServeNode subscribes another node to the changes of a shard, or of all if shard is 0.
func (c *Client) ServeNode(t *Table, conn Conn, shard uint32) {
	c.TurnOn(t, conn, Options{Broadcast: true})
	c.on.shard = shard
}

// relay sends a changed key to another node, if it is in that node's shard.
func (c *Client) relay(x *invalidation) {
	if x.shard == 0 || c.on.shard != 0 && c.on.shard != x.shard {
		return
	}
	head := append(strconv.AppendInt([]byte("*2\r\n:"), int64(x.db), 10), "\r\n"...)
	c.on.conn.Deliver(head, redcon.AppendBulkString(nil, x.key))
}

// Receive applies a message of a leader to which this node has subscribed, and reports whether it is valid.
func (t *Table) Receive(message []byte) bool {
	switch message[0] {
	case '>':
		t.InvalidateLocal()
		return true
	case '*':
		_, m := redcon.ReadNextRESP(message)
		n, db := redcon.ReadNextRESP(m.Data)
		_, key := redcon.ReadNextRESP(m.Data[n:])
		if db.Type != redcon.Integer || key.Type != redcon.Bulk {
			return false
		}
		t.Invalidate(0, int(db.Int()), key.Data, 0)
		return true
	}
	return false
}
