// Package psync replicates from a running Redis or Valkey server, as a replica would. It receives an RDB file, and then
// the stream of write commands for as long as the caller wants.
//
//	link.go       the connection: RDB file, command stream, acknowledgements and reconnection
//	handshake.go  the handshake, and the meaning of its error replies
//	header.go     the RDB file's length or end marker
//	spool.go      buffers commands on disk, so that the source is not blocked
//	growing.go    a file that can be read while it is written
//	arrivals.go   arrival times of stream offsets
//
// The protocol is as follows (→ sent, ← received):
//
//	→ AUTH user password            if there is a password
//	→ PING
//	→ REPLCONF version 9.0.0        the Valkey release whose RDB files are supported
//	→ REPLCONF capa eof capa psync2
//	→ PSYNC ? -1                    or PSYNC id offset, to resume with the byte at that offset
//	← line breaks                   until the source starts sending
//	← +FULLRESYNC id offset         or +CONTINUE [id], followed directly by the commands
//	← $length, or $EOF:mark         then the file, then the 40-byte mark again if one was sent
//	→ REPLCONF ACK offset           immediately, then every second, and in response to REPLCONF GETACK
//	← commands
//
// Invariants:
//
//   - The offset counts every byte after the file. A new connection resumes from it, so no byte is received twice.
//   - Only applied commands are acknowledged, so WAIT on the source keeps its meaning.
//   - The source is read at full speed, because it disconnects replicas that fall behind.
//   - No port is announced. Sentinels would treat its listener as a replica and send it commands.
//   - Every wait has a timeout, and everything that a source can grow has a limit.
package psync
