// Package workloads defines the requests that applications send to a cache, and a client that sends them. The benchmark of
// data in memory, the test of the costs per step and the profile of release builds all use it.
//
// A step is the unit of an application's work, such as reading a session and extending its TTL. Its commands are separated
// by semicolons, and their arguments by spaces. An argument may contain these placeholders:
//
//	{id}      a random number below the workload's Size, the same throughout the step; in the setup, each such number in turn
//	{other}   another random number below Size
//	{rand:N}  a random number below N
//	{seq}     the number of the step
//	{size}    Size
//	{text:N}  N random letters
//	{now}     the time in Unix milliseconds
//	{ago:N}   the time N milliseconds earlier
//	{script}  the digest of the workload's Script
package workloads

import "strings"

// Group names the purpose of a workload.
type Group string

const (
	// Tuned workloads guide optimizations, and are the source of the release profile.
	Tuned Group = "tuned"
	// Control workloads are of the same kinds, with other commands and shapes. They show whether a gain is general, so do
	// not profile them, or optimize for them.
	Control Group = "control"
	// Latency workloads have one request in flight, so their rate is the inverse of the latency.
	Latency Group = "latency"
	// Ordinary workloads have a few connections that each wait for the reply to one step, as the threads of an application do.
	// Their cost is the fixed cost of a round. They are part of the release profile.
	Ordinary Group = "ordinary"
)

// Workload is a step that many connections repeat. It starts from an empty database.
type Workload struct {
	Name        string
	Group       Group
	Connections int
	Depth       int // steps per pipeline
	Size        int // the number of keys, or of members in one collection
	Step        string

	Script string // Lua source that is loaded before the setup
	Create string // a command that runs once before the setup
	Setup  string // the step that writes the initial data; Step if empty
	Fill   int    // the number of setup steps for each {id}; 1 if zero
}

// UsualKeys is the Size of the workloads on plain strings. See Scaled.
const UsualKeys = 100_000

// Scaled returns the workload with its Size multiplied by keys/UsualKeys.
func (w Workload) Scaled(keys int) Workload {
	w.Size = max(2, w.Size*keys/UsualKeys)
	return w
}

// Sends reports whether a step includes the command, whose name is in upper case.
func (w Workload) Sends(name string) bool {
	for command := range strings.SplitSeq(w.Step, ";") {
		if strings.Fields(command)[0] == name {
			return true
		}
	}
	return false
}

// All returns the workloads, ordered by group.
func All() (all []Workload) {
	add := func(group Group, list []Workload) {
		for _, w := range list {
			w.Group = group
			all = append(all, w)
		}
	}
	add(Tuned, tuned)
	add(Control, control)
	add(Latency, latency)
	add(Ordinary, ordinary)
	return all
}
