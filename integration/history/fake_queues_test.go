package history

import (
	"fmt"
	"slices"
	"strings"

	"github.com/larder-db/larder/integration/nodes"
)

// stringsReply returns an array of bulk strings.
func stringsReply(all ...string) nodes.Reply {
	r := nodes.Reply{Kind: '*'}
	for _, text := range all {
		r.Elements = append(r.Elements, nodes.Reply{Kind: '$', Text: text})
	}
	return r
}

// messageLocked executes a command on a queue or a stream. Blocking commands time out immediately. A stream entry is stored as its
// ID, value and mark, separated by spaces.
func (f *fake) messageLocked(args []string) (reply nodes.Reply, handled bool) {
	keys, _ := splitKeys(args)
	key := keys[0]
	all := slices.Clone(f.mu.data[key])
	timeout := nodes.Reply{Kind: '*', Nil: true}
	switch args[0] {
	case "BLPOP", "BRPOP", "BLMOVE":
		if len(all) == 0 {
			return timeout, true
		}
		at := 0
		if args[0] == "BRPOP" {
			at = len(all) - 1
		}
		e := all[at]
		if f.triggerFlawLocked("delivers twice", 10) {
			return stringsReply(key, e), true
		}
		all = slices.Delete(all, at, at+1)
		if args[0] == "BLMOVE" {
			f.mu.data[key] = append(all, e)
			return nodes.Reply{Kind: '$', Text: e}, true
		}
		f.mu.data[key] = all
		return stringsReply(key, e), true
	case "XADD":
		f.mu.entries++
		id := fmt.Sprint(f.mu.entries, "-0")
		f.mu.data[key] = append(all, id+" "+args[4]+" "+markNew)
		return nodes.Reply{Kind: '$', Text: id}, true
	case "XREADGROUP":
		at := slices.IndexFunc(all, func(e string) bool { return strings.HasSuffix(e, markNew) })
		if at < 0 {
			return timeout, true
		}
		e := strings.Fields(all[at])
		if !f.triggerFlawLocked("delivers twice", 10) {
			all[at] = e[0] + " " + e[1] + " " + markDelivered
		}
		f.mu.data[key] = all
		return stringsReply(key, e[0], "value", e[1]), true
	case "XACK":
		for i, e := range all {
			if id, rest, _ := strings.Cut(e, " "); id == args[3] && strings.HasSuffix(rest, markDelivered) {
				if !f.triggerFlawLocked("acknowledges twice", 5) {
					all[i] = strings.TrimSuffix(e, markDelivered) + markAcknowledged
				}
				f.mu.data[key] = all
				return intReply(1), true
			}
		}
		return intReply(0), true
	case "XRANGE":
		var list []string
		for _, e := range all {
			words := strings.Fields(e)
			list = append(list, words[0], "value", words[1])
		}
		return stringsReply(list...), true
	}
	return timeout, false
}

// pendingLocked returns the result of pendingScript.
func (f *fake) pendingLocked(key string) nodes.Reply {
	var list []string
	for _, e := range f.mu.data[key] {
		if words := strings.Fields(e); words[2] == markDelivered {
			list = append(list, words[1])
		}
	}
	return stringsReply(list...)
}
