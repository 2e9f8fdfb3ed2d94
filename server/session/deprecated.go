package session

import "github.com/larder-db/larder/server/hotkeys"

// Cost is the CPU time and network traffic of commands.
//
// Deprecated: Use [hotkeys.Cost].
type Cost = hotkeys.Cost

// HotCost is the cost of the commands in a HOTKEYS session.
//
// Deprecated: Use [hotkeys.SessionCost].
type HotCost = hotkeys.SessionCost

// HotCount is a key with a lower bound of its count.
//
// Deprecated: Use [hotkeys.Count].
type HotCount = hotkeys.Count

// HotSession holds the parameters of HOTKEYS START.
//
// Deprecated: Use [hotkeys.Session].
type HotSession = hotkeys.Session

// HotShare is one event loop's part of a HOTKEYS session.
//
// Deprecated: Use [hotkeys.Share].
type HotShare = hotkeys.Share

// HotWindow holds the counts of one sampling window.
//
// Deprecated: Use [hotkeys.Window].
type HotWindow = hotkeys.Window

// MergeHot adds up several lists of counts, and returns at most limit keys in descending order of their sums.
//
// Deprecated: Use [hotkeys.Merge].
func MergeHot(limit int, lists ...[]HotCount) []HotCount { return hotkeys.Merge(limit, lists...) }

// Told is an error whose text is a complete error reply.
//
// Deprecated: Use [errors.New].
type Told string

// Error returns the text of the reply.
func (t Told) Error() string { return string(t) }

// RoutingError returns "".
//
// Deprecated: A node serves any number of shards, with or without cluster mode.
func (c Client) RoutingError() string { return "" }
