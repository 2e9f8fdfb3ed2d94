package session

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/resp"
)

// merge writes the reply to a split call, given those of its parts.
func (x *split) merge(replies []resp.Reply, w *resp.Writer) {
	if !x.call.isExec() {
		x.mergeCommand(x.commands[0].entry.splitRule, replies, w)
		return
	}
	if x.writeFailure(replies, w) {
		return
	}
	byCommand := make([][]resp.Reply, len(x.commands))
	for _, p := range x.parts {
		list := elementsOf(p.reply)
		if len(list) != len(p.commands) {
			w.Raw(IndeterminateReply)
			return
		}
		for i, index := range p.commands {
			byCommand[index] = append(byCommand[index], list[i])
		}
	}
	w.Array(len(byCommand))
	for i, list := range byCommand {
		if len(list) == 1 {
			w.Append(list[0])
		} else {
			x.mergeCommand(x.commands[i].entry.splitRule, list, w)
		}
	}
}

// mergeCommand writes the reply to one command, given those of the shards.
func (x *split) mergeCommand(rule *splitRule, replies []resp.Reply, w *resp.Writer) {
	for _, ignored := range rule.ignored {
		if others := slices.DeleteFunc(slices.Clone(replies), func(r resp.Reply) bool { return hasPrefix(r, ignored) }); len(others) > 0 {
			replies = others
		}
	}
	if !x.writeFailure(replies, w) {
		rule.merge(x, replies, w)
	}
}

// writeFailure reports whether a part has failed, and if so writes the error. That is INDETERMINATE for a write of which
// anything may have been applied.
func (x *split) writeFailure(replies []resp.Reply, w *resp.Writer) bool {
	failed := slices.IndexFunc(replies, isError)
	switch {
	case failed < 0:
		return false
	case x.call.write && slices.ContainsFunc(replies, mayHaveApplied):
		w.Raw(IndeterminateReply)
	default:
		w.Append(replies[failed])
	}
	return true
}

func hasPrefix(r resp.Reply, prefix string) bool { return string(r.Prefix(len(prefix))) == prefix }

func isError(r resp.Reply) bool { return hasPrefix(r, "-") }

// mayHaveApplied reports whether the reply to a write leaves it possible that the write had an effect.
func mayHaveApplied(r resp.Reply) bool {
	return !isError(r) || bytes.Equal(r.Prefix(len(IndeterminateReply)), IndeterminateReply)
}

// arrayOf returns the length of an array, and its encoded elements.
func arrayOf(r resp.Reply) (n int, elements resp.Reply) {
	head := r.Prefix(maxHeaderLine)
	if !bytes.Contains(head, []byte("\r\n")) { // the spool could not be read
		return 0, resp.Reply{}
	}
	n, rest := parseHeader(head)
	return n, r.Slice(len(head)-len(rest), r.Len())
}

// elementsOf returns the elements of an array. They refer to r. Some are missing if the spool cannot be read.
func elementsOf(r resp.Reply) (list []resp.Reply) {
	_, elements := arrayOf(r)
	var scanner resp.ReplyScanner
	var ends []int
	from, offset := 0, 0
	_ = elements.Each(func(data []byte) { // callers check the number of elements
		ends, _ = scanner.Feed(data, ends[:0]) // after an error, no further reply ends
		for _, end := range ends {
			list, from = append(list, elements.Slice(from, offset+end)), offset+end
		}
		offset += len(data)
	})
	return list
}

func integerOf(r resp.Reply) int64 { return integerReply(r.Prefix(maxHeaderLine)) }

// mergeFirst merges replies that are all equal.
func mergeFirst(_ *split, replies []resp.Reply, w *resp.Writer) { w.Append(replies[0]) }

func mergeSum(_ *split, replies []resp.Reply, w *resp.Writer) {
	sum := int64(0)
	for _, r := range replies {
		sum += integerOf(r)
	}
	w.Int(sum)
}

func mergeMinimum(_ *split, replies []resp.Reply, w *resp.Writer) {
	least := integerOf(replies[0])
	for _, r := range replies[1:] {
		least = min(least, integerOf(r))
	}
	w.Int(least)
}

// mergeMinima merges arrays of integers, element by element.
func mergeMinima(x *split, replies []resp.Reply, w *resp.Writer) {
	var columns [][]resp.Reply
	for _, r := range replies {
		for i, element := range elementsOf(r) {
			if i == len(columns) {
				columns = append(columns, nil)
			}
			columns[i] = append(columns[i], element)
		}
	}
	w.Array(len(columns))
	for _, column := range columns {
		mergeMinimum(x, column, w)
	}
}

// mergeValues merges arrays that have one element for each key.
func mergeValues(x *split, _ []resp.Reply, w *resp.Writer) {
	values, count := make(map[*part][]resp.Reply, len(x.parts)), 0
	for _, p := range x.parts {
		values[p] = elementsOf(p.reply)
		count += len(values[p])
	}
	if count != len(x.keyParts) {
		w.Error(Unreadable)
		return
	}
	w.Array(count)
	for _, p := range x.keyParts {
		w.Append(values[p][0])
		values[p] = values[p][1:]
	}
}

// mergeLists concatenates arrays.
func mergeLists(_ *split, replies []resp.Reply, w *resp.Writer) {
	total, lists := 0, make([]resp.Reply, len(replies))
	for i, r := range replies {
		var n int
		n, lists[i] = arrayOf(r)
		total += n
	}
	w.Array(total)
	for _, list := range lists {
		w.Append(list)
	}
}

// mergeRandom chooses one of the replies that are not null.
func mergeRandom(_ *split, replies []resp.Reply, w *resp.Writer) {
	replies = slices.DeleteFunc(replies, func(r resp.Reply) bool { return hasPrefix(r, "$-") || hasPrefix(r, "_") })
	if len(replies) == 0 {
		w.Null()
		return
	}
	w.Append(replies[rand.IntN(len(replies))])
}

// mergeScan cuts the reply of one shard off after split.lastSlot, where the slots of another shard begin.
func mergeScan(x *split, replies []resp.Reply, w *resp.Writer) {
	_, rest := arrayOf(replies[0])
	lines := bytes.SplitN(rest.Prefix(2*maxHeaderLine), []byte("\r\n"), 3) // the cursor's length and digits
	if len(lines) < 3 {
		w.Error(Unreadable)
		return
	}
	next, _ := strconv.ParseUint(string(lines[1]), 10, 64) // a handler wrote it, so it is valid
	if next != 0 && cursorSlot(next) <= x.lastSlot {
		w.Append(replies[0])
		return
	}
	if next = keyspace.SlotCursor(x.lastSlot + 1); x.call.session.host.Node.ShortCursors() {
		next = keyspace.ShortCursor(next)
	}
	keys := w.NewSection()
	defer keys.Reset()
	array := rest.Slice(len(lines[0])+len(lines[1])+2*len("\r\n"), rest.Len())
	n, err := copyKeys(keys, array, func(slot uint16) bool { return int(slot) > x.lastSlot })
	if err != nil {
		w.Error(Unreadable)
		return
	}
	w.Array(2)
	w.BulkString(strconv.FormatUint(next, 10))
	w.Array(n)
	keys.Flush()
}
