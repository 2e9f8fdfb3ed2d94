// Package regression tests that clients cannot tell this version from the last release.
//
// A seed determines a stream of rounds. Each round creates a value of integration/paths, may move it out of memory, and sends
// random pipelines from several clients, possibly beside long writes. Both versions play each round, on one node and through a
// follower. They must give the same replies, keyspace notifications, messages, invalidations and statistics.
//
//	stream_test.go      generates the rounds
//	deployment_test.go  plays them, and records what clients observe
//	exemptions_test.go  lists what is not compared, and why
//
// A deliberate change of behavior needs an exemption until the next release.
package regression
