package gather

import (
	"bytes"
	"math/rand/v2"
	"strings"

	"github.com/larder-db/larder/server/resp"
)

// count returns an integer reply, without the keys that another part counts.
func (a answer) count() int64 {
	n := Integer(a.Prefix(MaxHeaderLine))
	for _, keys := range a.part.Duplicates {
		n -= keys
	}
	return n
}

func mergeSum(_ *Split, _ int, list []answer, w *resp.Writer) {
	sum := int64(0)
	for _, a := range list {
		sum += a.count()
	}
	w.Int(sum)
}

func mergeMinimum(_ *Split, _ int, list []answer, w *resp.Writer) {
	least := list[0].count()
	for _, a := range list[1:] {
		least = min(least, a.count())
	}
	w.Int(least)
}

// mergeMinima merges arrays of integers, element by element.
func mergeMinima(x *Split, call int, list []answer, w *resp.Writer) {
	var columns [][]answer
	for _, a := range list {
		for i, element := range elementsOf(a.Reply) {
			if i == len(columns) {
				columns = append(columns, nil)
			}
			columns[i] = append(columns[i], answer{element, a.part})
		}
	}
	w.Array(len(columns))
	for _, column := range columns {
		mergeMinimum(x, call, column, w)
	}
}

// mergeValues merges arrays that have one element for each key.
func mergeValues(x *Split, call int, list []answer, w *resp.Writer) {
	values, count := make(map[*Part][]resp.Reply, len(list)), 0
	for _, a := range list {
		values[a.part] = elementsOf(a.Reply)
		count += len(values[a.part])
	}
	if count != len(x.keyParts[call]) {
		w.Error(Unreadable)
		return
	}
	w.Array(count)
	for _, p := range x.keyParts[call] {
		w.Append(values[p][0])
		values[p] = values[p][1:]
	}
}

// mergeKeys concatenates arrays of keys.
func mergeKeys(_ *Split, _ int, list []answer, w *resp.Writer) {
	total, bodies := 0, make([]resp.Reply, len(list))
	others := w.NewSection() // the keys of the parts with duplicates
	defer others.Reset()
	for i, a := range list {
		n, ok := 0, true
		if len(a.part.Duplicates) == 0 {
			n, bodies[i] = arrayOf(a.Reply)
		} else {
			n, ok = copyKeys(others.Bulk, a.Reply, func(slot uint16) bool { return a.part.Duplicates[slot] > 0 })
		}
		if total += n; n < 0 || !ok {
			w.Error(Unreadable)
			return
		}
	}
	w.Array(total)
	others.Flush()
	for _, body := range bodies {
		w.Append(body)
	}
}

// mergeRandom chooses one of the keys, in proportion to the sizes of their shards.
func mergeRandom(_ *Split, _ int, list []answer, w *resp.Writer) {
	var chosen answer
	total := int64(0)
	for ; len(list) > 1; list = list[2:] {
		if size, key := max(list[0].count(), 1), list[1]; !HasPrefix(key.Reply, "$-") && !HasPrefix(key.Reply, "_") {
			if total += size; rand.Int64N(total) < size {
				chosen = key
			}
		}
	}
	if total == 0 {
		w.Null()
	} else {
		w.Append(chosen.Reply)
	}
}

// mergeClients merges the lines of CLIENT LIST. An address is listed as the first node that knows it describes it.
func mergeClients(_ *Split, _ int, list []answer, w *resp.Writer) {
	var text []byte
	listedBy := map[string]*Part{}
	for _, a := range list {
		_, body := arrayOf(a.Reply)
		for line := range bytes.Lines(bytes.TrimPrefix(body.Prefix(body.Len()), []byte("txt:"))) {
			fields := bytes.SplitN(line, []byte(" "), 3) // the ID, the address and the rest
			if len(fields) < 3 {
				continue
			}
			client := string(fields[1])
			if !IdentifiesClient(client) {
				client = string(fields[0])
			}
			if by := listedBy[client]; by == nil || by == a.part {
				text, listedBy[client] = append(text, line...), a.part
			}
		}
	}
	w.Verbatim("txt", string(text))
}

// IdentifiesClient reports whether an address belongs to one client. Those of a Unix socket share theirs.
func IdentifiesClient(addr string) bool { return !strings.HasSuffix(addr, ":0") }
