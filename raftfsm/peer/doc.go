// Package peer connects the nodes of a cluster. A single port carries all services that a node offers to the others.
// Both ends of a connection prove that they know the cluster's secret before any other data is exchanged.
//
// Connections are encrypted with TLS 1.3 (tls.go), inside which dialer D and acceptor A run the following handshake.
// Sizes are in bytes, and numbers are big-endian.
//
//	D → A   length (2), statement of D, MAC       MAC over role "D" and the statement
//	A → D   length (2), statement of A, MAC       MAC over role "A" and both statements
//
//	statement of D    minimum and maximum version (2 + 2), service kind (1), group (4), cluster ID, node ID, offer, presence
//	statement of A    minimum and maximum version (2 + 2), verdict (1), cluster ID, node ID, offer
//	offer             mode of compression (1), hash of the zone (8); see compression.go
//	presence          length (2), Options.Presence; optional
//
// Each ID is prefixed with its length (1 byte). Bytes after a statement's last field are reserved for later versions and ignored.
// The MAC is HMAC-SHA256 keyed with the secret. It also covers keying material from the TLS session, which
// defeats a man in the middle. While the secret is being rotated, A answers with the one of its two secrets that D has used,
// and D connects again with its previous secret if A rejects the current one.
//
// Invariants:
//
//   - A sends only its part of the TLS handshake before D is authenticated. If authentication fails, A closes the connection
//     without a reply.
//   - Each MAC covers the sender's role and the TLS session, so neither a replayed nor a reflected message is accepted.
//   - A connection is returned only if both ends are authenticated, share a protocol version and, except for the
//     Control service, are members of the same cluster.
//   - The resources that an unauthenticated peer can consume are limited: the number and duration of handshakes, and
//     the size of each message. When there are too many handshakes, the host with the most loses one (strangers.go).
//
// Peers with host names stay reachable while the name server is not (names.go).
//
// An endpoint runs one goroutine per listen address, one per inbound handshake and one per lookup. Close waits for all of them.
package peer
