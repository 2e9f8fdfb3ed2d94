// Package nodes runs real server processes for tests. It has three layers, each built on the one before:
//
//   - Process is one run of any program, with its output, signals and exit.
//   - Server is a data directory with ports and directives, which a test starts and stops step by step. FormCluster joins several.
//   - Cluster supervises servers for concurrent fault injection: it kills and pauses processes, cuts and degrades network links, fills
//     and wipes disks, and makes reads fail. Where permitted, each node has its own network namespace.
//
// Every process is killed by its PID when the test ends, and also dies with the test binary. Namespaces and network devices are not
// persistent, so they disappear with the test binary too. A failed test prints the end of each log, and saves the whole log with the
// goroutine stacks as an artifact.
package nodes
