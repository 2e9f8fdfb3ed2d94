package simulation

import (
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// FeatureSet is a set of feature names.
type FeatureSet map[string]bool

// String lists the features in the order of the table.
func (s FeatureSet) String() string {
	var names []string
	for _, f := range s.list() {
		names = append(names, f.name)
	}
	return strings.Join(names, " ")
}

func (s FeatureSet) list() []feature {
	return slices.DeleteFunc(slices.Clone(features), func(f feature) bool { return !s[f.name] })
}

func (s FeatureSet) hasAll(names []string) bool {
	return !slices.ContainsFunc(names, func(name string) bool { return !s[name] })
}

func (s FeatureSet) hasAny(names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return s[name] })
}

func (s FeatureSet) hasConflict() bool { return slices.ContainsFunc(conflicts, s.hasAll) }

func lookupFeature(name string) (feature, bool) {
	i := slices.IndexFunc(features, func(f feature) bool { return f.name == name })
	return features[max(i, 0)], i >= 0
}

// addWithNeeds adds features, and recursively those that they need.
func (s FeatureSet) addWithNeeds(names ...string) {
	for _, name := range names {
		f, _ := lookupFeature(name)
		s[name] = true
		s.addWithNeeds(f.needs...)
	}
}

// seedSize is a class of seeds. Small seeds are cheap, repeat their few faults, and have few features that excuse a failure.
// Large ones find what takes many features together.
type seedSize struct {
	share int // of all seeds, in percent
	// The chances in the table are scaled by these percentages: for cheapFeatures, for the faults that need no other feature,
	// and for all the rest.
	cheap, faults, others        int
	costly                       int           // scales those of costlyFeatures and of exclusive faults again, which take long
	focuses                      bool          // see focus
	minDuration, copyObservation time.Duration // see Run
}

var seedSizes = []seedSize{
	{share: 93, cheap: 70, faults: 22, others: 35, costly: 35, minDuration: 6 * time.Second, copyObservation: 2 * time.Second},
	{share: 6, cheap: 80, faults: 35, others: 60, costly: 100, focuses: true, minDuration: 12 * time.Second, copyObservation: 15 * time.Second},
	{share: 1, cheap: 100, faults: 100, others: 100, costly: 100, focuses: true, minDuration: 15 * time.Second, copyObservation: time.Minute},
}

// costlyFeatures add nodes or much data. Each about doubles the CPU time of a small seed.
var costlyFeatures = append([]string{"five-voters", "read-replica", "standby", "maxdisk", "no-overflow", "huge-collection", "cold-scripts", "branches"},
	shortLivedFeatures...)

// cheapFeatures add checks at little cost, and excuse no failure.
var cheapFeatures = []string{"replica-reads", "expiry", "field-ttls", "scripts", "grace", "locks", "rate-limits", "blackout"}

func sizeOf(seed uint64) seedSize {
	i := 0
	for n := newRand(seed, "size").IntN(100); n >= seedSizes[i].share; i++ {
		n -= seedSizes[i].share
	}
	return seedSizes[i]
}

// draws reports whether a seed of this size has a feature, if its other features allow that.
func (s seedSize) draws(seed uint64, f feature) bool {
	scale := s.others
	if slices.Contains(cheapFeatures, f.name) {
		scale = s.cheap
	} else if f.inject != nil && f.needs == nil {
		scale = s.faults
	}
	if f.exclusive || slices.Contains(costlyFeatures, f.name) {
		scale = scale * s.costly / 100
	}
	return newRand(seed, f.name).IntN(100*100) < f.percent*scale
}

// DrawFeatures returns the features of a seed. In filter, "name" forces a feature, "-name" excludes it, and "only"
// excludes all that are not forced.
func DrawFeatures(seed uint64, filter string) (FeatureSet, error) {
	set, excluded := FeatureSet{}, FeatureSet{}
	for word := range strings.FieldsSeq(filter) {
		name, exclude := strings.CutPrefix(word, "-")
		if _, known := lookupFeature(name); !known && word != "only" {
			return nil, fmt.Errorf("unknown feature %q: integration/simulation/features.go lists the features", name)
		}
		if exclude || word == "only" {
			excluded[name] = true
		} else {
			set.addWithNeeds(name)
		}
	}
	if set.hasConflict() || set.hasAny(slices.Collect(maps.Keys(excluded))...) {
		return nil, fmt.Errorf("no seed can have the features %q", filter)
	}
	size := sizeOf(seed)
	if !excluded["only"] && size.focuses {
		set.focus(seed, excluded)
	}
	for _, f := range features {
		if excluded["only"] || excluded[f.name] || set[f.name] || !set.hasAll(f.needs) || !size.draws(seed, f) {
			continue
		}
		if set[f.name] = true; set.hasConflict() {
			delete(set, f.name)
		}
	}
	return set, nil
}

const focusOneIn = 8

// focus adds a feature that others mask to one seed in focusOneIn and excludes those others, if the filter allows it.
func (s FeatureSet) focus(seed uint64, excluded FeatureSet) {
	for _, f := range features {
		if f.maskedBy == nil || newRand(seed, "focus on "+f.name).IntN(focusOneIn) > 0 {
			continue
		}
		with := maps.Clone(s)
		with.addWithNeeds(f.name)
		if with.hasConflict() || with.hasAny(f.maskedBy...) || with.hasAny(slices.Collect(maps.Keys(excluded))...) {
			continue
		}
		maps.Copy(s, with)
		for _, name := range f.maskedBy {
			excluded[name] = true
		}
	}
}

// newRand returns a seed's random source for one purpose. Excluding a feature therefore leaves the other draws unchanged.
func newRand(seed uint64, purpose string) *rand.Rand {
	h := fnv.New64a()
	_, _ = h.Write([]byte(purpose)) // it never fails
	return rand.New(rand.NewPCG(seed*0x9e3779b97f4a7c15, h.Sum64()))
}

func pick[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// UncoveredPairs returns the pairs of features that a seed can have together and none of the sets has, and the number of
// possible pairs.
func UncoveredPairs(sets []FeatureSet) (uncovered []string, possible int) {
	for i, a := range features {
		for _, b := range features[i+1:] {
			pair := FeatureSet{}
			if pair.addWithNeeds(a.name, b.name); pair.hasConflict() {
				continue
			}
			possible++
			if !slices.ContainsFunc(sets, func(s FeatureSet) bool { return s[a.name] && s[b.name] }) {
				uncovered = append(uncovered, a.name+" "+b.name)
			}
		}
	}
	return uncovered, possible
}
