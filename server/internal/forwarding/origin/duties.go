package origin

// Duties lists what a node does only for the clients that are connected to it. For a forwarded client, the other node has done all of
// that. Any other difference between the two belongs to the protocol between the nodes, and is a method of Client.
type Duties struct {
	// Admits: the node checks the client's permissions again when they change or a transaction queues a write, and applies the
	// directives databases and import-mode, and the errors that a test injects.
	Admits bool
	// Translates: it resolves renamed commands, rewrites those that depend on the connection, and names nodes by their external
	// addresses. Other nodes send the original names and the rewritten commands.
	Translates bool
	// Limits: it closes the connection if that is idle or has too much unread output. The other node would take that for a lost
	// link, and repeat the client's reads.
	Limits bool
	// Routes: it finds the leaders of the client's commands, waits for them, and repeats or settles the calls that they lose.
	Routes bool
	// Reports: it records the commands in the audit log, the log of large requests, and the statistics of traffic and of read paths.
	Reports bool
}

// DirectDuties are those for a direct client.
var DirectDuties = Duties{Admits: true, Translates: true, Limits: true, Routes: true, Reports: true}

// Duties returns the duties of this node for the client. c may be nil.
func (c *Client) Duties() Duties {
	if c != nil {
		return Duties{}
	}
	return DirectDuties
}
