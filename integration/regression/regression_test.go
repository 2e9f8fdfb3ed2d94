package regression

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

var (
	firstSeed = flag.Uint64("seed", 1, "the first seed")
	seeds     = flag.Uint64("seeds", 1, "the number of seeds")
	rounds    = flag.Int("rounds", 200, "the number of rounds for each seed")

	printsRounds = flag.Bool("transcripts", false, "print the whole transcript of a round that differs")
)

var larderProgram string

func TestMain(m *testing.M) { os.Exit(nodes.Main(m, &larderProgram)) }

func TestSameAsLastRelease(t *testing.T) {
	long.Test(t, "builds the last release, and sends thousands of pipelines to both versions")
	release := nodes.BuildRelease(t, nodes.LastRelease)
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			releasedCluster, currentCluster := startServers(t, release, 3), startServers(t, larderProgram, 3)
			node := pair{connect(t, startServers(t, release, 1)), connect(t, startServers(t, larderProgram, 1))}
			follower := pair{connect(t, releasedCluster), connect(t, currentCluster)}
			compare(t, newStream(t, seed), node, follower)
		})
	}
}

// pair is the same deployment of both versions.
type pair struct{ released, current *deployment }

// maxDifferences is the number of differences that end a seed.
const maxDifferences = 5

func compare(t *testing.T, s *stream, node, follower pair) {
	differences, observations := 0, 0
	for i := 0; i < *rounds && differences < maxDifferences; i++ {
		r := s.nextRound()
		check := func(where string, p pair, got, want transcript) {
			observations += len(want.lines)
			difference := diffLines(got.lines, want.lines) + diffInvalidations(got, want)
			if difference == "" {
				difference = diffCounters(p)
			}
			if difference == "" {
				return
			}
			differences++
			t.Errorf("round %d (%v) differs %s:\n%s", i, r, where, difference)
			if *printsRounds {
				t.Logf("the transcript of the release:\n%s", abridge(want.lines))
			}
			p.released.onAllNodes("CONFIG RESETSTAT")
			p.current.onAllNodes("CONFIG RESETSTAT")
		}
		onNode, onCurrentNode := node.released.play(r), node.current.play(r)
		dropInvalidationsAroundPops(r, onCurrentNode, onNode)
		check("on one node", node, onCurrentNode, onNode)
		got, want := follower.current.play(r), follower.released.play(r)
		dropExtraInvalidations(got, onNode)
		dropExtraInvalidations(want, onNode)
		check("through a follower", follower, got, want)
	}
	t.Logf("compared %d replies and notifications, and %d counters", observations, len(node.released.counters()))
}

// diffLines returns the first difference and the lines before it, or "".
func diffLines(got, want []string) string {
	const contextLines = 3
	got, want = append(slices.Clip(got), "(the end)"), append(slices.Clip(want), "(the end)")
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			return fmt.Sprintf("%sgot  %.1000s\nwant %.1000s\n", abridge(want[max(0, i-contextLines):i]), got[i], want[i])
		}
	}
	return ""
}

func diffInvalidations(got, want transcript) string {
	if maps.EqualFunc(got.invalidated, want.invalidated, slices.Equal) {
		return ""
	}
	return fmt.Sprintf("got  the invalidations %v\nwant the invalidations %v\n", got.invalidated, want.invalidated)
}

func abridge(lines []string) string {
	var text strings.Builder
	for _, line := range lines {
		fmt.Fprintf(&text, "     %.200s\n", line)
	}
	return text.String()
}

// counterTimeout limits the wait for a leader to count the commands that a follower has already answered.
const counterTimeout = 3 * time.Second

// diffCounters waits until the counters are equal. Otherwise it returns those that differ.
func diffCounters(p pair) string {
	got, want := p.current.counters(), p.released.counters()
	for deadline := time.Now().Add(counterTimeout); !maps.Equal(got, want) && time.Now().Before(deadline); {
		time.Sleep(5 * time.Millisecond)
		got, want = p.current.counters(), p.released.counters()
	}
	names := maps.Clone(want)
	maps.Copy(names, got)
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if got[name] != want[name] {
			fmt.Fprintf(&text, "%s: got %d, want %d\n", name, got[name], want[name])
		}
	}
	return text.String()
}
