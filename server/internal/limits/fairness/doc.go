// Package fairness admits the calls of connections to a shard's batches, so that a connection that uses less than its share does
// not wait for one that uses more. It is fair queueing with a preference for sparse flows. It does no I/O, and reads no clock.
//
// Work is the estimated time of Apply. A [Flow] is heavy if its recent work exceeds a small allowance, and otherwise light.
// A shard's [Gate] applies these rules:
//
//   - While light flows are active, the unfinished work of all heavy flows is limited to a window. One call may exceed it.
//     Shortly before a hard limit would stop all flows, each heavy flow gets only the share that a light one may use.
//   - That window also applies while one heavy flow has a long pipeline, and another one sends short bursts.
//   - While the shard's write rate is limited, light flows may use half of that rate without waiting. All other calls wait until
//     the limit has covered the earlier ones. Beside a loader, their part has a minimum.
//   - Of the flows that wait, the one that has had the least work is served first.
//   - Otherwise every call passes, without a lock.
//
// A flow waits only while work is unfinished or the [RateLimit] objects, and the end of either serves the queue.
package fairness
