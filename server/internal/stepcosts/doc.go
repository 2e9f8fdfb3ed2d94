// Package stepcosts has only a test. It runs each workload of internal/test/workloads over one connection to a single node,
// and fails if a step costs more than testdata/costs.txt states. The costs are counts, which do not depend on the machine:
//
//   - allocations on the heap, except from the call stacks that also allocate in an idle server
//   - runs of a command's handler, including dry runs, the calls of scripts, and EXEC or EVALSHA themselves
//   - searches for a key in the front's hash tables, without those for the nodes of large collections
//   - entries of the Raft log
//
// Background work adds to the counts, so a workload runs in short rounds. The file states the highest median of
// several attempts, and the test passes if the lower quartile of any attempt is within a small tolerance of it. After a
// change of the costs, rewrite the file:
//
//	go test ./server/internal/stepcosts -write-costs
//
// The test has its own package because its counters cover the whole process.
package stepcosts
