package governor

// A container without a CPU limit sees all CPUs of its host, however little memory it has. Each event loop has its own buffers,
// descriptors, links to other nodes and log entries, so memory and descriptors limit the loops too.
const (
	baseLoops       = 2         // the fixed overhead of a process covers their buffers and descriptors
	maxDefaultLoops = 16        // more loops divide the same writes into smaller log entries
	memoryPerLoop   = 128 << 20 // bytes of maxmemory whose headroom holds one loop's batches at their full size
	filesPerLoop    = 3         // two epoll instances and an io_uring
	fileLimitOfLoop = 256       // the part of the open file limit that justifies one loop
)

// EventLoops returns the number of event loops. ioThreads and maxmemory are 0 if they are not set.
func EventLoops(ioThreads, cpus int, maxmemory, fileLimit int64) int {
	if ioThreads > 0 {
		return ioThreads
	}
	loops := min(int64(cpus), maxDefaultLoops, max(fileLimit/fileLimitOfLoop, baseLoops))
	return fullSizeLoops(int(loops), maxmemory)
}

// fullSizeLoops returns for how many of the loops maxmemory has buffers of the full size.
func fullSizeLoops(loops int, maxmemory int64) int {
	if maxmemory == 0 {
		return loops
	}
	return int(min(int64(loops), max(maxmemory/memoryPerLoop, baseLoops)))
}

// LoopShare reduces a limit on one event loop's buffers, so that all loops together stay within the budget of maxmemory.
func LoopShare(limit, loops int, maxmemory int64) int {
	return limit * fullSizeLoops(loops, maxmemory) / loops
}

// LoopFiles returns the descriptors that the event loops need beyond the fixed overhead of a process.
func LoopFiles(loops int) int64 { return int64(max(loops-baseLoops, 0)) * filesPerLoop }

// FrontAddressSpace returns how many bytes of address space the front of one of the given number of shards may reserve.
// addressBits is the width of the process's addresses, and machine its memory, or 0 if unknown.
func FrontAddressSpace(addressBits, shards int, machine int64) int64 {
	if addressBits >= 47 {
		return max((1<<45)/int64(max(shards, 32)), 1<<36)
	}
	// A front reserves half as much again for spills, so the fronts take at most half of the addresses. Few shards
	// take less, which leaves room for those that are added later.
	const granularity = 1 << 20
	return min(int64(1)<<addressBits/3/int64(max(shards, 1)), max(4*machine, 1<<34)) &^ (granularity - 1)
}
