// Package setup implements larder cluster init and join. They turn the server on this machine into a node of a secure cluster: they
// write its settings to a file that the configuration includes, and restart it.
//
// Invariants:
//
//   - The data directory is never touched. Whether the server may join is decided when it starts.
//   - If the server does not start with the new settings, the previous files are restored, and so is a server that was running.
//   - A repeated command changes nothing, and restarts nothing.
package setup
