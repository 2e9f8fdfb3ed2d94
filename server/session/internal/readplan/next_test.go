package readplan

import (
	"iter"
	"slices"
	"strings"
	"testing"
)

var actionNames = strings.Fields("Loop Queue View Batch ForceBatch Expire Fetch Load AwaitEntry AwaitCalls Lease Reply Log ToLeader Fail")

// allReads yields every input of Next. The counts of fetches between 0 and the last one are alike, and paths reach them.
func allReads() iter.Seq[Read] {
	sizes := [...]int{int(TriedWrite) + 1, int(Deposed) + 1, int(InReadBatch) + 1, int(AllWarm) << 1, int(Abandoned) + 1, 2, MaxExpiries + 1, 2, 2, 2}
	return func(yield func(Read) bool) {
		for n := 0; ; n++ {
			var d [len(sizes)]uint8
			rest := n
			for i, size := range sizes {
				d[i], rest = uint8(rest%size), rest/size
			}
			tries := Tries{d[5] * MaxFetches, d[6], d[7] == 1, d[8] == 1, d[9] == 1}
			if rest > 0 || !yield(Read{Form(d[0]), Role(d[1]), Order(d[2]), Traits(d[3]), Outcome(d[4]), tries}) {
				return
			}
		}
	}
}

// successors calls visit with each state in which a read can be after its next action, unless that ends it.
func successors(r Read, visit func(Read)) {
	a := Next(&r)
	with := func(outcomes ...Outcome) {
		for _, r.Last = range outcomes {
			if r.Last != Due || !r.SkipsExpired() {
				visit(r)
			}
		}
	}
	restart := func(orders ...Order) {
		r.Restart(a)
		for _, r.Order = range orders {
			visit(r)
		}
	}
	switch a {
	case Loop:
		with(Cold, Due, Conflict, Changes, Missing, Aging)
	case Queue:
		with(Cold, Due, Changes, Missing, Aging)
	case View:
		if r.Role == Follower { // elsewhere it takes a reset of the replica
			with(Abandoned)
		}
		if r.Form == Command || r.Form == CacheFetch || r.Role == Follower { // other views hide expired keys
			with(Due)
		}
		with(Changes)
	case Batch:
		with(OverLimit, ColdOverLimit)
	case Expire:
		restart(BehindCalls, Alone, BeforeWrite)
	case Fetch:
		with(Unfetchable, DiskTimeout)
		restart(r.Order, Alone, BeforeWrite)
	case Load, AwaitEntry:
		restart(r.Order, Alone, BeforeWrite)
	case AwaitCalls: // the connection issues no calls while the read waits
		r.Traits &^= BehindViews
		restart(Alone, BeforeWrite)
	}
}

// index maps the states that successors can reach to small numbers.
func index(r Read) int {
	n := 0
	for _, d := range [...][2]uint8{
		{uint8(r.Form), 6}, {uint8(r.Role), 6}, {uint8(r.Order), 4}, {uint8(r.Traits), 32}, {uint8(r.Last), 12},
		{r.Tries.Fetches, MaxFetches + 1}, {r.Tries.Expiries, MaxExpiries + 1},
	} {
		if d[0] >= d[1] {
			panic("a field exceeds its limit")
		}
		n = n*int(d[1]) + int(d[0])
	}
	for _, set := range [...]bool{r.Tries.Loaded, r.Tries.AwaitedEntry, r.Tries.AwaitedCalls} {
		if n *= 2; set {
			n++
		}
	}
	return n
}

func TestEveryReadEnds(t *testing.T) {
	t.Parallel()
	const visiting, maxActions = -1, 40
	lengths := make([]int8, 1<<23) // of the longest path from each state
	var longest func(r Read) int8
	longest = func(r Read) int8 {
		n := &lengths[index(r)]
		if *n == visiting {
			t.Fatalf("the read %+v can repeat %s forever", r, actionNames[Next(&r)])
		}
		if *n == 0 {
			*n = visiting
			rest := int8(0)
			successors(r, func(next Read) { rest = max(rest, longest(next)) })
			*n = rest + 1
		}
		return *n
	}
	for r := range allReads() {
		if n := longest(r); n > maxActions {
			t.Fatalf("the read %+v can take %d actions, want at most %d", r, n, maxActions)
		}
	}
}

func TestActionsSuitTheirReads(t *testing.T) {
	t.Parallel()
	for r := range allReads() {
		a, ok := Next(&r), true
		switch a {
		case Batch, ForceBatch, Expire:
			ok = r.Role == Leader && !r.Form.IsTried()
		case Log:
			ok = r.Role != Witness && (r.Role != Follower || r.Order == InReadBatch)
		case Lease:
			ok = r.Role == Leader || r.Role == Standby
		case Loop:
			ok = r.Order != BehindCalls && !r.has(Long) || r.Role == Witness
		case View:
			ok = r.Order != BehindCalls && !r.has(BehindViews) && r.Form != TriedWrite && r.Role != Deposed
		case AwaitCalls:
			ok = r.Order == BehindCalls || r.has(BehindViews)
		}
		if !ok || a != r.next() || r.Role == Follower && r.SkipsExpired() {
			t.Fatalf("the read %+v takes %s", r, actionNames[a])
		}
	}
}

func TestPaths(t *testing.T) {
	t.Parallel()
	const restart = None
	fiveFetches := slices.Repeat([]Outcome{Cold, restart}, MaxFetches)
	for _, c := range []struct {
		name     string
		read     Read
		outcomes []Outcome
		want     string
	}{
		{"hot", Read{}, nil, "Loop"},
		{"cold", Read{}, []Outcome{Cold, restart}, "Loop Fetch Loop"},
		{"cold again and again", Read{}, append(fiveFetches, Cold), strings.Repeat("Loop Fetch ", MaxFetches) + "Loop View"},
		{"unexpectedly long", Read{}, []Outcome{Cold, Unfetchable}, "Loop Fetch View"},
		{"overloaded disk", Read{}, []Outcome{Cold, DiskTimeout}, "Loop Fetch Fail"},
		{"expired", Read{Traits: Long}, []Outcome{Due, restart}, "View Expire View"},
		{"two long entries", Read{}, []Outcome{Conflict, restart, Conflict}, "Loop AwaitEntry Loop View"},
		{"behind calls", Read{Order: BehindCalls}, []Outcome{ColdOverLimit, restart, OverLimit}, "Batch Fetch Batch AwaitCalls"},
		{"before a write", Read{Order: BeforeWrite}, []Outcome{OverLimit}, "Batch Loop"},
		{"long, behind views", Read{Traits: Long | BehindViews}, nil, "AwaitCalls"},
		{"expired on a follower", Read{Role: Follower}, []Outcome{Due}, "Loop ToLeader"},
		{"reset follower", Read{Role: Follower, Traits: Long}, []Outcome{Abandoned}, "View ToLeader"},
		{"behind calls on a follower", Read{Role: Follower, Order: BehindCalls}, nil, "AwaitCalls"},
		{"cold on a witness", Read{Role: Witness}, []Outcome{Cold}, "Loop ToLeader"},
		{"expired in a batch of reads", Read{Order: InReadBatch}, []Outcome{Due}, "Loop Log"},
		{"deposed", Read{Role: Deposed}, nil, "ToLeader"},

		{"cold cache miss", Read{Form: CacheFetch}, []Outcome{Cold, restart, Missing}, "Loop Load Loop Lease"},
		{"cache miss beside long entries", Read{Form: CacheFetch}, []Outcome{Conflict, restart, Conflict, Missing}, "Loop AwaitEntry Loop Queue Lease"},
		{"stale cache miss", Read{Form: CacheFetch, Role: Stale}, []Outcome{Missing}, "Loop ToLeader"},
		{"stale refresh", Read{Form: CacheFetch, Role: Stale}, []Outcome{Aging}, "Loop Reply"},
		{"refresh on a follower", Read{Form: CacheFetch, Role: Follower}, []Outcome{Aging}, "Loop ToLeader"},

		{"script on an expired key", Read{Form: Script}, []Outcome{Due}, "Loop ForceBatch"},
		{"script before a write", Read{Form: Script, Order: BeforeWrite}, nil, "Loop"},
		{"slow script on a follower", Read{Form: Script, Role: Follower, Traits: AllWarm}, []Outcome{Cold, Unfetchable}, "Loop Fetch ToLeader"},
		{"cold script on a follower", Read{Form: Script, Role: Follower}, []Outcome{Cold, Unfetchable}, "Loop Fetch View"},
		{"slow script that writes", Read{Form: TriedScript}, []Outcome{Cold, Unfetchable, Changes}, "Loop Fetch View Log"},
		{"yielded script", Read{Form: TriedScript, Traits: Long, Order: BehindCalls}, nil, "AwaitCalls"},

		{"transaction", Read{Form: Transaction}, []Outcome{Unfetchable}, "Fetch ForceBatch"},
		{"transaction that publishes", Read{Form: Transaction, Traits: Publishes}, []Outcome{Unfetchable}, "Fetch Log"},
		{"watched transaction", Read{Form: Transaction, Traits: Watched}, nil, "Log"},
		{"watched transaction on a standby", Read{Form: Transaction, Role: Standby, Traits: Watched}, []Outcome{Conflict}, "Loop View"},
		{"transaction on a follower", Read{Form: Transaction, Role: Follower}, []Outcome{Cold, Unfetchable}, "Loop Fetch ToLeader"},

		{"cold tried write", Read{Form: TriedWrite}, []Outcome{Cold}, "Loop Log"},
		{"tried write before a write", Read{Form: TriedWrite, Order: BeforeWrite}, nil, "Log"},
	} {
		r := c.read
		got := []string{actionNames[Next(&r)]}
		for _, o := range c.outcomes {
			if o == restart {
				r.Restart(Next(&r))
			}
			r.Last = o
			got = append(got, actionNames[Next(&r)])
		}
		if got := strings.Join(got, " "); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}
