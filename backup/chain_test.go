package backup

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
)

// TestPlanChain runs testdata/chain. A position is written INDEX/TERM. The input of plan has these lines:
//
//	chunk PARENT LAST    a log chunk with the entries after PARENT
//	snapshot POSITION
//	branch TERM PARENT   a recorded branch
//	logged POSITION      an entry of a restore point
//
// The lines of follow are pairs of positions between which a standby wants to advance in the last chain.
func TestPlanChain(t *testing.T) {
	var last *chain
	datadriven.RunTest(t, "testdata/chain", func(t *testing.T, d *datadriven.TestData) string {
		lines := strings.Split(d.Input, "\n")
		if d.Cmd == "follow" {
			var out strings.Builder
			for _, line := range lines {
				words := strings.Fields(line)
				_, err := last.runBetween(parsePosition(t, words[0]), parsePosition(t, words[1]))
				fmt.Fprintf(&out, "%s: %v\n", line, err)
			}
			return out.String()
		}
		var text string
		for seed := range uint64(8) {
			rand.New(rand.NewPCG(seed, 0)).Shuffle(len(lines), func(i, j int) { lines[i], lines[j] = lines[j], lines[i] })
			last = planChain(parseObjects(t, lines))
			if got := describeChain(last); seed == 0 {
				text = got
			} else if got != text {
				t.Errorf("%s: in another order, the objects give\n%s", d.Pos, got)
			}
		}
		return text
	})
}

func parsePosition(t *testing.T, text string) (at Position) {
	if _, err := fmt.Sscanf(text, "%d/%d", &at.Index, &at.Term); err != nil {
		t.Fatalf("%q: %v", text, err)
	}
	return at
}

func parseObjects(t *testing.T, lines []string) (objects shardObjects) {
	for _, line := range lines {
		words := strings.Fields(line)
		at := parsePosition(t, words[len(words)-1])
		switch words[0] {
		case "chunk":
			parent := parsePosition(t, words[1])
			objects.log = append(objects.log, LogChunk{First: parent.Index + 1, Before: parent.Term, Last: at.Index, Term: at.Term})
		case "snapshot":
			objects.snapshots = append(objects.snapshots, Shard{Index: at.Index, Term: at.Term})
		case "branch":
			objects.branches = append(objects.branches, Branch{Term: parsePosition(t, "0/"+words[1]).Term, Parent: at})
		case "logged":
			objects.logged = append(objects.logged, at)
		default:
			t.Fatalf("unknown object %q", line)
		}
	}
	return objects
}

func describeChain(c *chain) string {
	var out strings.Builder
	for _, r := range c.runs {
		fmt.Fprintf(&out, "%d/%d to %d/%d: chunks=%d backups=%d", r.first.Index, r.first.Term, r.last.Index, r.last.Term, len(r.log), r.numBackups)
		if r.startsEmpty() {
			out.WriteString(" starts-empty")
		}
		if !r.isComplete {
			out.WriteString(", then a hole")
		}
		out.WriteByte('\n')
	}
	fmt.Fprintf(&out, "aside=%d\n", len(c.aside))
	return out.String()
}
