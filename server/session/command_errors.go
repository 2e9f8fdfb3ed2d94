package session

import (
	"fmt"

	"github.com/larder-db/larder/server/internal/forwarding/route"
)

// denial is an error that explains why a command cannot run on this node. The server compares the values, and clients
// get the text.
type denial int

// Reasons why a command cannot run on this node.
const (
	NoLeader denial = iota
	notServed
	crossSlot
	TryAgain
	notInMulti
)

var denialTexts = [...]string{
	NoLeader:   "CLUSTERDOWN the shard has no leader",
	notServed:  "CLUSTERDOWN Hash slot not served",
	crossSlot:  route.CrossSlot,
	TryAgain:   "TRYAGAIN the slot is being migrated to another shard: try again",
	notInMulti: "ERR Command not allowed inside a transaction",
}

// Error returns the text of the error reply.
func (d denial) Error() string { return denialTexts[d] }

// movedTo is the MOVED error: another node serves the command's slot.
type movedTo struct {
	slot    int
	address string
}

func (m movedTo) Error() string { return fmt.Sprintf("MOVED %d %s", m.slot, m.address) }

// isMoved reports whether why is a MOVED redirection.
func isMoved(why error) bool {
	_, moved := why.(movedTo)
	return moved
}

// DenialText is an error that only carries the text of an error reply. No code compares it.
type DenialText string

func (t DenialText) Error() string { return string(t) }
