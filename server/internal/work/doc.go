// Package work schedules all work of a node that can wait, so that it does not delay clients.
//
// Each activity is a [Task] of some [Kind], and calls Step at least once per millisecond, without a lock that clients need:
//
//	task := scheduler.NewTask(work.IndexBuild, urgency)
//	for more() {
//		task.StepBytes(n)
//	}
//
// Most steps only read the clock. At the end of a slice, the task yields to the network poller (yield.go), or sleeps if its
// priority has used up the share of the CPUs (share.go). These rules always hold:
//
//   - Without clients, no step sleeps.
//   - Each priority gets at least its floor, so every task ends.
//   - A task that writes wait for does not sleep; see [Urgency].
//
// To add a kind of work, add a row to the table in kinds.go. INFO, the metrics, the console and LATENCY DOCTOR list it from there.
package work
