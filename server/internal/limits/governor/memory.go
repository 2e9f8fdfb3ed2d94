package governor

// maxmemory is one budget for all shards of the node. Each shard gets the memory that it uses plus an equal part of the
// free memory. If none is free, shares are proportional to usage, subject to a floor.
//
// With overflow yes, a shard stays within its share by dropping entries that its store has, and only the disk limits the
// data. With overflow no, the share limits the data. Eviction starts slightly below it, so that no client waits in the
// steady state. Above it, writes wait for eviction, or are refused with OOM if no key can be evicted (admission.go).

// MemoryLimits holds a shard's limit for data in memory and the low watermark at which eviction starts. A Bound of 0 means
// no limit, and a negative one that no data fits.
type MemoryLimits struct {
	Bound, Low int64
	Node       int64 // the limit for all shards of the node
	Shelter    Shelter
}

// Shelter describes how far other shards have made room for a shard; see GiveShelter.
type Shelter uint8

// The values of Shelter.
const (
	NoShelter Shelter = iota
	FullShelter
	PartialShelter // the other shards are at their floor
)

// evictionMargin returns how far below a limit eviction starts.
func evictionMargin(bound int64) int64 { return min(max(bound/32, 64<<10), 8<<20) }

// smallMargin is evictionMargin for a limit that may be tiny.
func smallMargin(bound int64) int64 { return min(evictionMargin(bound), bound/8) }

// InMemoryLimits returns the limits of a shard that keeps all data in its share of the memory.
func InMemoryLimits(share int64) MemoryLimits {
	return MemoryLimits{Bound: share, Low: share - evictionMargin(share)}
}

// EvictionTarget returns the size at which eviction stops.
func (m *MemoryLimits) EvictionTarget() int64 { return m.Low - (m.Bound-m.Low)/4 }

// Spare returns by how much a shard's data is below the size at which eviction stops. The room of a shelter does not count.
func (m *MemoryLimits) Spare(used int64) int64 {
	spare := m.EvictionTarget() - used
	if m.Shelter == FullShelter && spare > 0 {
		return max(spare-evictionMargin(used), 0)
	}
	return spare
}

// TinyDataLimit reports whether maxmemory is set but below MinFront, and returns how many bytes of data it then
// allows. No server can run in so little memory, but application tests use such values to provoke out-of-memory errors.
// They therefore limit the data as in redis-server, even with overflow yes.
func TinyDataLimit(maxmemory int64) (data int64, small bool) {
	return max(maxmemory-emptyRedisBytes, 0), maxmemory > 0 && maxmemory < MinFront
}

// TinyLimits returns the limits of a shard that may hold data bytes under a tiny maxmemory. If data is 0, even an empty
// shard exceeds them.
func TinyLimits(data int64) MemoryLimits {
	if data == 0 {
		return MemoryLimits{Bound: -1, Low: -1}
	}
	return MemoryLimits{Bound: data, Low: data - smallMargin(data)}
}

// Budgets returns the initial split of maxmemory between the fronts and the block cache, in bytes. machine is the
// memory available to the process, or 0 if unknown. If it is scarce, the fronts shrink to leave room for the Go heap
// and other overhead.
func Budgets(maxmemory, machine int64) (front, cache int64) {
	if maxmemory == 0 {
		return 0, 64 << 20
	}
	cache = min(max(maxmemory/16, 4<<20), 128<<20)
	front = maxmemory - maxmemory/8 - cache
	if machine > 0 {
		front = min(front, machine-MinHeap-otherMemory-cache)
	}
	return max(front, MinFront), cache
}

// HeapLimit returns the memory limit for the Go runtime in bytes, or 0 for no limit. It covers neither the fronts, which
// are outside the Go heap, nor the block cache, which the node adds in builds without cgo.
func HeapLimit(maxmemory, machine int64) int64 {
	if maxmemory == 0 {
		return 0
	}
	limit := maxmemory/8 + 128<<20
	if machine > 0 {
		front, cache := Budgets(maxmemory, machine)
		limit = min(limit, max(machine-front-cache-otherMemory, MinHeap))
	}
	return limit
}

// ConnectionCharge returns by how much the fronts must shrink for connections and tables that keep the given bytes on the Go heap. The
// collector lets the heap grow by half before it frees garbage. A part of maxmemory is reserved for connections, so a usual
// number of them changes nothing.
func ConnectionCharge(maxmemory, bytes int64) int64 {
	return max(bytes+bytes/2-connectionReserve(maxmemory), 0)
}

func connectionReserve(maxmemory int64) int64 {
	return max(maxmemory/connectionDivisor, minConnectionReserve)
}

// Shares divides a budget among shards, given the bytes that each one uses. used must not be empty.
func Shares(budget int64, used []int64) []int64 {
	all, n := int64(0), int64(len(used))
	for _, u := range used {
		all += u
	}
	list := make([]int64, n)
	if free := budget - all; free >= 0 {
		for i, u := range used {
			list[i] = u + free/n
		}
	} else {
		for i, u := range used {
			list[i] = int64(float64(budget) * float64(u) / float64(all))
		}
	}
	floor := budget / n / ShareFloorDivisor
	lacking, spare := int64(0), int64(0)
	for _, s := range list {
		lacking += max(floor-s, 0)
		spare += max(s-floor, 0)
	}
	for i, s := range list {
		if s < floor {
			list[i] = floor
		} else if lacking > 0 {
			list[i] -= int64(float64(s-floor) * float64(lacking) / float64(spare))
		}
	}
	return list
}

// GiveShelter changes the result of Shares for data that must stay in memory, so that the sheltered shards need not evict keys. The
// others give way, down to a floor that is lower than that of Shares, and so do sheltered shards with room to spare.
func GiveShelter(shares, used []int64, sheltered []bool) Shelter {
	var budget, lacking, spare int64
	for _, s := range shares {
		budget += s
	}
	equalShare := budget / int64(len(shares))
	floor := min(max(equalShare/shelterFloorDivisor, minReducedBudget), equalShare/ShareFloorDivisor)
	surplus := make([]int64, len(shares)) // negative if the shard lacks room
	for i, s := range shares {
		surplus[i] = max(s-floor, 0)
		if sheltered[i] {
			surplus[i] = min(surplus[i], s-used[i]-2*evictionMargin(used[i]))
		}
		lacking += max(-surplus[i], 0)
		spare += max(surplus[i], 0)
	}
	moved := float64(min(lacking, spare))
	for i, s := range surplus {
		if s < 0 {
			shares[i] += int64(moved * float64(-s) / float64(lacking))
		} else if s > 0 {
			shares[i] -= int64(moved * float64(s) / float64(spare))
		}
	}
	if lacking > spare {
		return PartialShelter
	}
	return FullShelter
}

// ColdMemory has a size for each use of memory that describes a shard's cold keys.
type ColdMemory struct {
	Indexes      int64 // and filters of tables, with which a lookup takes one read instead of several
	Dictionaries int64 // of value files; they cannot be dropped, so any excess comes from the heap's allowance
	Filters      int64 // of the front, which answer for absent keys without a read
	Ages         int64 // for eviction under an LRU policy
	History      int64 // for eviction under an LFU policy
	Locations    int64 // of values, which halve the reads of a large value
}

// Total returns the sum of all uses.
func (m ColdMemory) Total() int64 {
	return m.Indexes + m.Dictionaries + m.Filters + m.Ages + m.History + m.Locations
}

// ColdKeys describes what a shard's cold keys can use.
type ColdKeys struct {
	Used              ColdMemory // under the previous limits
	NeedAges          bool
	NeedHistory       bool
	AllLocationsBytes int64 // the memory for the locations of all keys, or 0 if no key is cold
}

// DivideShare returns the limit of each use within a shard's share, and the remainder for its front.
//
// The uses are served in the order of the reads that a byte saves, and each leaves what it does not need to the next. The
// indexes may take everything but the front's minimum. The others have a cap, since a hit in the front saves all reads.
func DivideShare(share int64, cold ColdKeys) (limits ColdMemory, front int64) {
	room := share - share/minFrontDivisor
	grant := func(most, used int64) (limit int64) {
		limit = min(most, room)
		room -= min(used, limit)
		return limit
	}
	limits.Indexes = grant(share, cold.Used.Indexes)
	limits.Dictionaries = grant(share/dictionaryDivisor, cold.Used.Dictionaries)
	limits.Filters = grant(share/filterDivisor, cold.Used.Filters)
	if cold.NeedAges {
		limits.Ages = grant(share/agesDivisor, cold.Used.Ages)
	}
	if cold.NeedHistory {
		limits.History = grant(share/historyDivisor, cold.Used.History)
	}
	if limit := min(share/locationDivisor, room); cold.AllLocationsBytes > 0 && cold.AllLocationsBytes <= maxKeysPerLocation*limit {
		limits.Locations = limit
	}
	return limits, max(share-cold.Used.Total(), share/minFrontDivisor, min(share, minReducedBudget))
}

// StoredData describes the stores of a node.
type StoredData struct {
	Records    int64 // keys and nodes of large collections
	TableBytes int64 // in tables
	TotalBytes int64 // in tables and value files
	IndexBytes int64 // the memory of the tables' indexes outside the block cache
	// Iterated reports that a considerable part of the lookups use Pebble's iterators, and so the block cache.
	Iterated bool
}

// UsefulCacheSize returns the size up to which the block cache saves more reads than the same memory would in the
// front. Lookups through iterators need filters and index blocks. Data blocks are included only if they hold mostly keys
// and pointers to value files, so that a byte covers many more keys than in the front, and if a large part of them fits:
// keys are ordered by hash, so no block is hotter than another. The indexes of other lookups come first.
func UsefulCacheSize(budget int64, d StoredData) (useful int64) {
	if !d.Iterated {
		return 0
	}
	useful = d.Records * indexBytesPerKey
	if d.TotalBytes >= 4*d.TableBytes && d.TableBytes <= 2*budget {
		useful += d.TableBytes + d.TableBytes/4 // blocks are cached uncompressed
	}
	return min(useful, (budget-d.IndexBytes)/MaxCacheDivisor, budget-MinFront)
}
