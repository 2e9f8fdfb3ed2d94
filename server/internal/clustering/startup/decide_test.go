package startup

import (
	"errors"
	"slices"
	"testing"
)

// world is what a starting node would find out if it asked.
type world struct {
	contents Contents
	called   Answer
	elected  Answer
	peers    Peers
	backups  Backups
}

// waits is the final step of a start that keeps asking its peers.
const waits = AskPeers

// start performs the steps of Decide in a world, and returns them.
func start(t *testing.T, f Facts, w world) (steps []Step, err error) {
	for range 10 {
		step, err := Decide(f)
		if (err != nil) != (step == Exit) {
			t.Fatalf("%+v: step %d with the error %v", f, step, err)
		}
		steps = append(steps, step)
		switch step {
		case Inspect:
			f.Contents = w.contents
		case ListBackups:
			f.Backups = w.backups
		case Listen:
			if f.Called == w.called {
				return steps, nil
			}
			f.Called = w.called
		case Elect:
			f.Elected = w.elected
		case AskPeers:
			if f.Peers == w.peers {
				return steps, nil
			}
			f.Peers = w.peers
		case Discard:
			f.Directory, f.Contents = Empty, ContentsUnknown
		case Found:
			f = f.AfterFounding()
		default:
			return steps, err
		}
	}
	t.Fatalf("%+v in %+v does not end: %v", f, w, steps)
	return nil, nil
}

// vary returns each element of list with each of the values.
func vary[T, V any](list []T, field func(*T) *V, values ...V) (varied []T) {
	for _, element := range list {
		for _, *field(&element) = range values {
			varied = append(varied, element)
		}
	}
	return varied
}

func allFacts() []Facts {
	all := vary([]Facts{{}}, func(f *Facts) *Directory { return &f.Directory }, Empty, Joining, Provisional, Alone, Member, Restoring, Recovering)
	all = vary(all, func(f *Facts) *Files { return &f.Files }, NoFiles, Loadable, Ambiguous, InUse, Inaccessible)
	all = vary(all, func(f *Facts) *int { return &f.Expect }, 0, 1, 3)
	all = vary(all, func(f *Facts) *bool { return &f.WasCalled }, false, true)
	all = vary(all, func(f *Facts) *bool { return &f.Joins }, false, true)
	all = vary(all, func(f *Facts) *bool { return &f.HasClusterPort }, false, true)
	all = vary(all, func(f *Facts) *bool { return &f.NamesItself }, false, true)
	all = slices.DeleteFunc(all, func(f Facts) bool { return f.NamesItself && (f.Joins || f.Expect > 0 || !f.HasClusterPort) })
	all = vary(all, func(f *Facts) *bool { return &f.Restores }, false, true)
	all = vary(all, func(f *Facts) *bool { return &f.BacksUp }, false, true)
	all = vary(all, func(f *Facts) *Age { return &f.FilesAge }, MayBeNewer, MayBeOwn, OlderIfUsed, Older)
	all = vary(all, func(f *Facts) *bool { return &f.InRedisCluster }, false, true)
	all = slices.DeleteFunc(all, func(f Facts) bool { return f.FilesAge != MayBeNewer && (f.Files != Loadable || f.InRedisCluster) })
	return vary(all, func(f *Facts) *bool { return &f.ShardsNeedClusterMode }, false, true)
}

func allWorlds() []world {
	all := vary([]world{{}}, func(w *world) *Contents { return &w.contents }, Unused, Emptied, HasData)
	all = vary(all, func(w *world) *Answer { return &w.called }, No, Yes)
	all = vary(all, func(w *world) *Answer { return &w.elected }, No, Yes)
	all = vary(all, func(w *world) *Peers { return &w.peers }, Silent, SomeNew, AllNew, OtherCluster)
	return vary(all, func(w *world) *Backups { return &w.backups }, NoBackups, HasBackups, Unreadable)
}

// violation returns the invariant that a start breaks, or "".
func violation(f Facts, w world, steps []Step) string {
	last := steps[len(steps)-1]
	serves := last == Continue || last == Import
	founds, discards := slices.Contains(steps, Found), slices.Contains(steps, Discard)
	wasAlone := f.Directory == Alone || f.Directory == Provisional
	keepsAlone := wasAlone && !discards
	isElected := slices.Contains(steps, Elect) && w.elected == Yes
	isUnused := founds || keepsAlone && w.contents == Unused
	asksPeers := f.Joins && f.HasClusterPort
	switch {
	case f.Directory == Member && !slices.Equal(steps, []Step{Continue}):
		return "a member does not continue at once"
	case discards && (!wasAlone || f.Directory == Alone && w.contents == HasData):
		return "data is discarded"
	case discards && slices.ContainsFunc(steps[:slices.Index(steps, Discard)], Step.NeedsClusterPort):
		return "an identity is discarded after peers may have seen it"
	case f.Directory == Provisional && w.contents != Unused && !discards:
		return "a part of an import is kept"
	case founds && f.BacksUp && w.backups != NoBackups:
		return "a cluster is founded beside backups"
	case founds && !f.Joins && f.HasClusterPort && w.called == Yes:
		return "a cluster is founded at a member's address"
	case founds && (f.NamesItself || f.Joins && f.Expect == 0):
		return "a joining node founds a cluster"
	case serves && !wasAlone && f.Directory != Member && !founds:
		return "a node serves without a cluster"
	case serves && keepsAlone && f.WasCalled && f.HasClusterPort && w.called == Yes:
		return "a separate database serves at a member's address"
	case serves && (keepsAlone || founds && !isElected) && asksPeers && w.peers == OtherCluster:
		return "a separate database serves beside the cluster of cluster-join"
	case serves && (keepsAlone || founds && !isElected) && asksPeers && f.Expect > 1 && w.peers == Silent:
		return "a node that expects others serves without any"
	case last == Import && (!isUnused || f.Files != Loadable):
		return "files are imported into data, or without being loadable"
	case last == Import && keepsAlone && f.Directory == Alone && (f.FilesAge == MayBeOwn || f.FilesAge == Older):
		return "a database may import its own export"
	case f.InRedisCluster && (last == Import || serves && founds && !f.Joins && !f.Restores):
		return "a node serves in place of one node of a Redis Cluster"
	case last == Continue && keepsAlone && f.Files != NoFiles && f.FilesAge == MayBeNewer:
		return "a node serves beside files that may be newer"
	case last == Import && asksPeers && f.Expect > 1 && w.peers != AllNew:
		return "files are imported while another node may have some"
	case f.Files != NoFiles && !f.Restores && (last == Continue && isUnused && !(keepsAlone && f.FilesAge == Older) || last == Join && f.Directory == Empty):
		return "Redis's files are ignored"
	}
	return ""
}

func TestEveryStart(t *testing.T) {
	worlds := allWorlds()
	for _, f := range allFacts() {
		for _, w := range worlds {
			steps, _ := start(t, f, w)
			if broken := violation(f, w, steps); broken != "" {
				t.Fatalf("%s: %+v in %+v takes the steps %v", broken, f, w, steps)
			}
		}
	}
}

// The invariants would also hold for a node that always exits.
func TestCommonStarts(t *testing.T) {
	together := func(d Directory, files Files) Facts {
		return Facts{Directory: d, Files: files, Joins: true, Expect: 3, HasClusterPort: true}
	}
	for name, c := range map[string]struct {
		facts Facts
		world world
		steps []Step
		err   error
	}{
		"first start":         {steps: []Step{Found, Continue}},
		"single node":         {facts: Facts{Directory: Alone, HasClusterPort: true, BacksUp: true}, steps: []Step{Continue}},
		"Redis's volume":      {facts: Facts{Files: Loadable}, steps: []Step{Found, Import}},
		"files added later":   {Facts{Directory: Alone, Files: Loadable}, world{contents: Unused}, []Step{Inspect, Import}, nil},
		"stale files":         {Facts{Directory: Alone, Files: Loadable, FilesAge: Older}, world{contents: Emptied}, []Step{Inspect, Continue}, nil},
		"drained queue":       {Facts{Directory: Alone, Files: Loadable, FilesAge: Older}, world{contents: Unused}, []Step{Inspect, Continue}, nil},
		"export of 0.14.0":    {Facts{Directory: Alone, Files: Loadable, FilesAge: MayBeOwn}, world{contents: Unused}, []Step{Inspect, Exit}, ErrFilesMayBeOwn},
		"the same with data":  {Facts{Directory: Alone, Files: Loadable, FilesAge: MayBeOwn}, world{contents: HasData}, []Step{Inspect, Continue}, nil},
		"the same at first":   {facts: Facts{Files: Loadable, FilesAge: MayBeOwn}, steps: []Step{Found, Import}},
		"crash before import": {Facts{Directory: Alone, Files: Loadable, FilesAge: OlderIfUsed}, world{contents: Unused}, []Step{Inspect, Import}, nil},
		"left by 0.14.0":      {Facts{Directory: Alone, Files: Loadable, FilesAge: OlderIfUsed}, world{contents: HasData}, []Step{Inspect, Continue}, nil},
		"another user's AOF":  {Facts{Files: Inaccessible}, world{}, []Step{Exit}, ErrFilesInaccessible},
		"export at first":     {facts: Facts{Files: Loadable, FilesAge: Older}, steps: []Step{Found, Import}},
		"second move":         {Facts{Directory: Alone, Files: Loadable}, world{contents: HasData}, []Step{Inspect, Exit}, ErrFilesBesideData},
		"Redis Cluster":       {Facts{InRedisCluster: true}, world{}, []Step{Exit}, ErrFilesOfCluster},
		"left by a cluster":   {facts: Facts{Directory: Alone, InRedisCluster: true}, steps: []Step{Continue}},
		"interrupted import":  {Facts{Directory: Provisional, Files: Loadable}, world{contents: HasData}, []Step{Inspect, Discard, Found, Import}, nil},
		"missing volume":      {Facts{BacksUp: true}, world{backups: HasBackups}, []Step{ListBackups, Exit}, ErrHasBackups},
		"first node":          {Facts{HasClusterPort: true}, world{called: No}, []Step{Listen, Found, Continue}, nil},
		"its new disk":        {Facts{HasClusterPort: true, BacksUp: true}, world{called: Yes}, []Step{Listen, Join}, nil},
		"its late network":    {Facts{HasClusterPort: true, NamesItself: true}, world{called: No}, []Step{Listen, Listen}, nil},
		"started by package":  {together(Alone, NoFiles), world{contents: Unused, elected: No}, []Step{Inspect, Discard, Elect, Join}, nil},
		"growing":             {together(Alone, NoFiles), world{contents: HasData, peers: SomeNew}, []Step{Inspect, AskPeers, Continue}, nil},
		"growing alone":       {together(Alone, NoFiles), world{contents: HasData, peers: Silent}, []Step{Inspect, AskPeers, waits}, nil},
		"two databases":       {together(Alone, NoFiles), world{contents: HasData, peers: OtherCluster}, []Step{Inspect, AskPeers, Exit}, ErrSeparate},
		"elected":             {together(Empty, NoFiles), world{elected: Yes}, []Step{Elect, Found, Continue}, nil},
		"import for all":      {together(Empty, Loadable), world{peers: AllNew}, []Step{Found, AskPeers, Import}, nil},
	} {
		steps, err := start(t, c.facts, c.world)
		if !slices.Equal(steps, c.steps) || !errors.Is(err, c.err) {
			t.Errorf("%s: got %v and %v, want %v and %v", name, steps, err, c.steps, c.err)
		}
	}
}
