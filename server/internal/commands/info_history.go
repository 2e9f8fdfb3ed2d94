package commands

import (
	"strconv"
	"strings"
)

// infoHistory writes the rates of the last hour, oldest first, so that the console of any node can add up those of all nodes.
// An interval without a sample has an empty value. The section is empty on a node without a console.
func infoHistory(f *infoSnapshot, b *infoText) {
	console := f.host.Node.Console.Load()
	if console == nil {
		return
	}
	history := (*console).History()
	for _, name := range []string{"commands", "hits", "misses"} {
		values := make([]string, len(history[name]))
		for i, v := range history[name] {
			if v != nil {
				values[i] = strconv.FormatFloat(*v, 'f', -1, 64)
			}
		}
		b.text("history_"+name+"_per_sec", strings.Join(values, ","))
	}
}
