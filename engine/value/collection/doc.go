// Package collection implements hashes, lists, sets, sorted sets, streams and long strings on one container.
//
// A small collection is one packed chunk (chunk.go) in its key's entry. Once it exceeds fixed limits (core.go), the
// entry holds a root, and the elements move to a B+ tree (tree.go). The tree's leaves are chunks. Its inner nodes,
// called pages, store the lower bound and the element count of each child (page.go). Hashes, sets and lists have one
// tree. Sorted sets, streams, and hashes or sets with deadlines have two. Streams are never small (stream.go).
//
// Every node is a separate entry of the front and record of the store, and is clean or dirty, resident or cold
// independently of the others. Changing one element of ten million writes one leaf, and the counts on its path if the
// number of elements changes. The other nodes may stay on disk. The results of commands never depend on node
// boundaries.
//
// The package knows nothing of the protocol, the keyspace or files: a collection accesses its storage through a Home. A
// node is unavailable if it is cold and the transaction must not block. The collection then behaves as if it ended at
// that node. The Home's owner records the miss and discards the result.
package collection
