package keyspace

import "github.com/larder-db/larder/engine/value/collection"

const (
	// maxDirectoryBytes limits the directories of a shard's large hashes and sets. It suffices for about 700 MB of leaves.
	maxDirectoryBytes = 4 << 20
	// budgetPerDirectoryByte limits the directories to 1% of the budget, even if the collections are mostly cold.
	budgetPerDirectoryByte = 100
)

// Directories returns the directories through which a read on an event loop finds leaves. It returns nil for all other
// commands. A script is charged for the pages that its commands read, and that must not depend on a replica's hints.
func (h *collectionHome) Directories() *collection.Directories {
	if h.tx.mode != Reading || h.tx.called {
		return nil
	}
	return &h.tx.ks.directories
}

// DirectoryLimit returns the maximum total size of the directories, in bytes.
func (h *collectionHome) DirectoryLimit() int64 { return directoryLimit(h.tx.ks.budget.Load()) }

// directoryLimit returns the maximum total size of the directories for a budget, which is 0 if there is none.
func directoryLimit(budget int64) int64 {
	if budget > 0 {
		return min(budget/budgetPerDirectoryByte, maxDirectoryBytes)
	}
	return maxDirectoryBytes
}

// limitDirectories frees the directories if they exceed their limit for a new budget.
func (ks *Keyspace) limitDirectories(budget int64) {
	if ks.directories.Bytes() > directoryLimit(budget) {
		ks.directories.Clear()
	}
	ks.documents.limit(directoryLimit(budget))
}

// ResidentNode is like Node, but returns nil without recording a miss or an error if the node is cold or does not exist.
func (h *collectionHome) ResidentNode(id uint32) []byte {
	l := h.locate(id)
	if !l.Known() {
		return nil
	}
	if _, live := h.tx.ks.front.Value(l); !live {
		return nil
	}
	return h.Node(id)
}
