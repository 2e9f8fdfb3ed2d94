package regression

import (
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/integration/paths"
	"github.com/larder-db/larder/internal/test/redistest"
)

// isExempt reports whether an example is left out of the stream.
func isExempt(e paths.Example) bool {
	switch line := strings.Join(e.Words, " "); {
	case e.Descriptor.Group == "cache", e.Descriptor.Name == "CL.THROTTLE":
		return true // their leases and windows end within a round; sequences has longer ones
	case strings.HasPrefix(line, "MEMORY USAGE"), strings.HasPrefix(line, "OBJECT IDLETIME"), strings.HasPrefix(line, "OBJECT FREQ"):
		return true // 0.14.0 counts their hits and misses unlike Redis
	case slices.Contains(e.Words, "BYPOLYGON"):
		return true // 0.14.0 lacks it
	case e.Descriptor.Flags&command.RunsScript != 0:
		// Chance or the clock decides whether these write.
		return strings.Contains(line, "math.random") || strings.Contains(line, "TIME") || slices.Contains(e.Words, "maybe")
	}
	return false
}

// leavesRandomValue reports whether chance decides what a command leaves in its key. The stream then deletes the key.
func leavesRandomValue(desc *command.Command) bool {
	return desc.Name == "SPOP" || desc.Name == "TOPK.ADD" || desc.Name == "TOPK.INCRBY"
}

// mask removes the nondeterministic parts of a reply. It leaves errors intact.
type mask func(*redistest.Reply)

// masks has the commands whose replies are not compared exactly.
var masks = []struct {
	commands string
	mask     mask
}{
	// Times and tokens come from the clock.
	{"TTL PTTL EXPIRETIME PEXPIRETIME HTTL HPTTL HEXPIRETIME HPEXPIRETIME STTL SPTTL SEXPIRETIME SPEXPIRETIME", maskPositiveIntegers},
	{"CACHE.FETCH CACHE.LOCK CACHE.LIMIT", maskPositiveIntegers},
	// Idle times may be 0 or more. Payloads contain the times of TTLs and deliveries.
	{"XPENDING XINFO|STREAM XINFO|CONSUMERS", maskIntegers},
	{"DUMP", maskScalars},
	// Each cluster draws its own random numbers.
	{"SPOP SRANDMEMBER HRANDFIELD ZRANDMEMBER RANDOMKEY FCALL_RO", maskScalars},
	// Each cluster orders the members of large collections by its own hash seed, which also determines their leaves.
	{"HKEYS HVALS SMEMBERS SINTER SUNION SDIFF", sortGroups(1)},
	{"HGETALL", sortGroups(2)},
	{"HSCAN SSCAN ZSCAN", maskPartialScan},
	// The counters of a Top-K sketch decay by chance.
	{"TOPK.ADD TOPK.INCRBY TOPK.LIST TOPK.COUNT TOPK.QUERY", maskAll},
}

// maskOf returns the mask of a command, or nil.
func maskOf(words []string) mask {
	for _, m := range masks {
		names := strings.Fields(m.commands)
		if slices.Contains(names, words[0]) || len(words) > 1 && slices.Contains(names, words[0]+"|"+words[1]) {
			return m.mask
		}
	}
	return nil
}

func maskPositiveIntegers(r *redistest.Reply) {
	maskWhere(r, func(r *redistest.Reply) bool { return r.Kind == ':' && r.Text != "0" && r.Text[0] != '-' })
}

func maskIntegers(r *redistest.Reply) {
	maskWhere(r, func(r *redistest.Reply) bool { return r.Kind == ':' })
}

func maskScalars(r *redistest.Reply) {
	maskWhere(r, func(r *redistest.Reply) bool { return r.Text != "" && !r.IsError() })
}

func maskAll(r *redistest.Reply) {
	if !r.IsError() {
		r.Elements = nil
	}
}

// sortGroups returns the mask that sorts an aggregate whose elements form groups of the given size.
func sortGroups(size int) mask {
	return func(r *redistest.Reply) {
		groups := slices.Collect(slices.Chunk(r.Elements, size))
		slices.SortFunc(groups, func(a, b []redistest.Reply) int { return strings.Compare(a[0].Text, b[0].Text) })
		r.Elements = slices.Concat(groups...)
	}
}

// maskPartialScan leaves only whether a scan has ended, and the members of one that has.
func maskPartialScan(r *redistest.Reply) {
	if len(r.Elements) != 2 {
		return
	}
	if cursor := r.Elements[0].Text; cursor != "0" {
		maskAll(r)
		return
	}
	sortGroups(1)(&r.Elements[1])
}

func maskWhere(r *redistest.Reply, isMasked func(*redistest.Reply) bool) {
	if isMasked(r) {
		r.Text = "masked"
	}
	for i := range r.Elements {
		maskWhere(&r.Elements[i], isMasked)
	}
}

// maskElements returns the mask of an EXEC whose commands have the given masks.
func maskElements(masks []mask) mask {
	return func(r *redistest.Reply) {
		for i := range min(len(masks), len(r.Elements)) {
			if masks[i] != nil {
				masks[i](&r.Elements[i])
			}
		}
	}
}

// withMissesLast moves the events of key misses behind the others, and sorts them. A read outside the log reports its misses
// when it is answered, which may be after later writes of its pipeline have been applied.
func withMissesLast(events []string) (ordered []string) {
	var misses []string
	for _, event := range events {
		if strings.HasSuffix(event, " keymiss") {
			misses = append(misses, event)
		} else {
			ordered = append(ordered, event)
		}
	}
	slices.Sort(misses)
	return append(ordered, misses...)
}

// withExpiriesLate moves each event of an expiry behind those of other keys, up to the next event of its own key. A read has an
// expired key deleted if it runs alone. If it joins the batch of an earlier write, which depends on timing, it leaves that to the next command.
// So does a read on the loop that fails at an earlier key. In 0.14.0, expired_keys omits the keys that a write deletes, so it is not compared.
func withExpiriesLate(events []string) (ordered []string) {
	var expiries []string
	for _, event := range events {
		channel, name, _ := strings.Cut(event, " ")
		if i := slices.Index(expiries, channel+" expired"); i >= 0 {
			ordered = append(ordered, expiries[i])
			expiries = slices.Delete(expiries, i, i+1)
		}
		if name == "expired" {
			expiries = append(expiries, event)
		} else {
			ordered = append(ordered, event)
		}
	}
	return append(ordered, expiries...)
}

// dropExtraInvalidations removes the invalidations of a follower that a single node does not send. A follower repeats invalidations
// after a delay, and invalidates the keys of forwarded writes and scripts even if they have not changed. If it applies a flush
// after it has forwarded a later read, that flush replaces the invalidation of the read's key.
func dropExtraInvalidations(follower, node transcript) {
	for name, keys := range follower.invalidated {
		required := node.invalidated[name]
		if slices.Contains(required, allKeys) {
			required = []string{allKeys}
		}
		follower.invalidated[name] = slices.DeleteFunc(keys, func(key string) bool { return !slices.Contains(required, key) })
	}
}

// dropInvalidationsAroundPops removes the sender's further invalidations of changed keys, if that client has pipelined a blocking pop.
// In 0.14.0 the pop stops the pipeline. Now a later read is tracked before the earlier writes are applied, like any read behind a write.
func dropInvalidationsAroundPops(r *round, current, released transcript) {
	isBlockingPop := func(q request) bool {
		desc := command.Lookup([]byte(q.words[0]))
		return desc != nil && desc.Flags&command.Blocking != 0 && desc.Flags&command.Write != 0
	}
	if slices.ContainsFunc(r.pipelines, func(p pipeline) bool { return p.role == tracking && slices.ContainsFunc(p.requests, isBlockingPop) }) {
		isExtra := func(key string) bool {
			hasChanged := slices.Contains(released.invalidated["broadcast"], key)
			return hasChanged && !slices.Contains(released.invalidated["sender"], key)
		}
		current.invalidated["sender"] = slices.DeleteFunc(current.invalidated["sender"], isExtra)
	}
}

// isExemptCounter reports whether a counter of INFO is not compared.
func isExemptCounter(name string) bool {
	return strings.HasPrefix(name, "cmdstat_info.") || strings.HasPrefix(name, "cmdstat_config|get.") // the test polls with these
}
