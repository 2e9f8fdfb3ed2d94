package console

import (
	"context"
	"strings"
	"time"
)

// In cluster mode a node serves only the slots that it leads, and redirects clients for the others. The console follows
// these redirections itself. Nodes trust each other: this node's session has checked the user's permissions before it
// redirected the command.

const (
	maxRedirects  = 10 // attempts for a command that keeps being redirected
	redirectDelay = 100 * time.Millisecond
)

// followRedirects forwards the calls that got MOVED to the nodes named in the replies. It returns the calls that must
// be retried.
func (b *batch) followRedirects(ctx context.Context, list []*call) (again []*call) {
	at := map[string][]*call{}
	var order []string
	for _, x := range list {
		if b.console.groupOf(x) == "transactions" {
			return nil // a transaction must not be split
		}
		if to := b.console.movedTo(x.fault); to != "" {
			if at[to] == nil {
				order = append(order, to)
			}
			at[to] = append(at[to], x)
		}
	}
	for _, node := range order {
		b.forward(ctx, node, at[node])
		for _, x := range at[node] {
			if x.fault == "NOTLEADER" || strings.HasPrefix(x.fault, "MOVED ") {
				x.done = false
				again = append(again, x)
			}
		}
	}
	return again
}

func (c *Console) groupOf(x *call) string {
	if e := c.Host.Table.Called(x.args); e != nil {
		return e.Descriptor.Group
	}
	return ""
}

// movedTo returns the ID of the node in a MOVED error, or "".
func (c *Console) movedTo(fault string) string {
	words := strings.Fields(fault)
	v := c.Host.Node.Member.View()
	if len(words) != 3 || words[0] != "MOVED" || v == nil {
		return ""
	}
	for i := range v.Metadata.Nodes {
		if n := &v.Metadata.Nodes[i]; n.Client == words[2] || n.Secure == words[2] {
			return string(n.ID)
		}
	}
	return ""
}

// forward runs calls that this node has authorized on another node.
func (b *batch) forward(ctx context.Context, node string, list []*call) {
	u := b.who.in.User()
	if u == nil {
		for _, x := range list {
			x.fail(errorPrefix + notLoggedIn)
		}
		return
	}
	conn, err := b.console.Dial(ctx, node)
	if err != nil {
		for _, x := range list {
			x.fail(errorPrefix + "cannot reach the node that must run this command: " + err.Error())
		}
		return
	}
	l := newLine(conn)
	defer l.close()
	away := make([]*call, len(list))
	for i, x := range list {
		away[i] = &call{args: b.console.Host.Table.Original(x.args)}
	}
	err = l.withContext(ctx, func() error {
		if _, _, err := l.call(b.console.Host.Table.IntroduceConsole(u, b.who.from.String(), clientName)); err != nil {
			return err
		}
		return b.pipeline(l, away)
	})
	b.failUnanswered(ctx, away, err)
	for i, x := range list {
		x.reply, x.fault, x.took, x.done = away[i].reply, away[i].fault, x.took+away[i].took, true
	}
}

// forwardKeyless runs node-local commands, such as SLOWLOG, CLIENT LIST or SCAN, on the node that the page has
// selected. It returns the other calls, which take the ordinary route.
func (b *batch) forwardKeyless(ctx context.Context, node string, list []*call) (left []*call) {
	h := b.console.Host
	u := b.who.in.User()
	var away []*call
	for _, x := range list {
		e := h.Table.Called(x.args)
		if e == nil || u == nil || !e.Descriptor.ArityOK(len(x.args)) || !h.Node.Clustered && e.AtLeader() {
			left = append(left, x)
			continue
		}
		if at, _ := e.Descriptor.KeyPositions(x.args, nil); len(at) > 0 {
			left = append(left, x)
			continue
		}
		if why := h.Forbids(u, x.args); why != "" {
			x.fail(why)
			continue
		}
		away = append(away, x)
	}
	if len(away) > 0 {
		b.forward(ctx, node, away)
	}
	return left
}
