package client

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"weak"
)

// A tag is a key on the server that holds a random version. A tagged value starts with a header that lists the versions
// of its tags. The value is invalid as soon as one of these tags has a different version or none, and DeleteTag assigns
// a new version. No index from tags to values is needed, and the keys may be on different shards. Losing a tag's key
// only causes a reload, unless a loader that started before a DeleteTag is still running.
//
// A loader may read its data before a tag is deleted and return afterwards. The first letter of a version therefore
// records its origin: if DeleteTag created the version after the loader started, the loader's value is invalid. The
// version's age is known only to within a millisecond plus the reply's latency, so a value that another process loads
// right after a DeleteTag may be loaded once more.
const (
	tagPrefix  = "tag:"
	tagLife    = 30 * 24 * time.Hour
	tagCreated = "c" // version created by a loader that found none
	tagDeleted = "d" // version created by DeleteTag
)

// tag is a tag's name and its version at the time a value was loaded.
type tag struct{ name, version string }

// Tag adds tags to the value that a loader is about to return. DB.DeleteTag invalidates all values with a given tag.
// ctx must be the loader's context; otherwise Tag does nothing. In a ManyLoader, the tags apply to all of its values. A
// cached absence (Keep.None) has no tags.
func Tag(ctx context.Context, names ...string) {
	if t, ok := ctx.Value(loadOptionsKey{}).(*loadOptions); ok {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.tags = append(t.tags, names...)
	}
}

// Tagged returns a context that makes Put store its values with the given tags. Call it before reading the data for
// those values: any later DeleteTag then invalidates them.
func Tagged(ctx context.Context, names ...string) context.Context {
	return context.WithValue(ctx, taggedKey{}, tagged{names, time.Now()})
}

type taggedKey struct{}

type tagged struct {
	names []string
	since time.Time
}

// DeleteTag invalidates all values with the tag, in all caches on the server. As with Cache.Delete, after it has
// returned no Get returns a value that was loaded earlier.
func (db *DB) DeleteTag(ctx context.Context, name string) error {
	key := tagPrefix + name
	ctx, cancel := context.WithTimeout(ctx, invalidationTimeout)
	defer cancel()
	args := deleteTagCommand(key)
	err := db.link.sendWithRetry(ctx, command{args: args, key: key, idempotent: true})
	db.link.queueIfUnsent(key, err, true)
	db.tagDeletions.Add(1)
	db.tags.invalidate([]string{key})
	if err == nil {
		db.tags.recordDeletion(args[2])
	}
	return err
}

// deleteTagCommand returns the command that gives a tag a new version.
func deleteTagCommand(key string) []string {
	return []string{"SET", key, tagDeleted + rand.Text(), "PX", milliseconds(tagLife)}
}

var (
	errTagDeleted = errors.New("client: a tag was deleted while the value was loaded")
	errTagUnknown = errors.New("client: cannot read a tag's version from the server")
)

// tagVersions returns the current versions of tags, and creates the missing ones. It returns errTagDeleted if a tag was
// deleted after begun, and errTagUnknown if a version cannot be read.
func (l *link) tagVersions(ctx context.Context, known *knownTags, names []string, begun time.Time) (tags []tag, err error) {
	commands := make([]command, 0, 3*len(names))
	for _, name := range names {
		key := tagPrefix + name
		commands = append(commands,
			command{args: []string{"SET", key, tagCreated + rand.Text(), "PX", milliseconds(tagLife), "NX"}, key: key, idempotent: true},
			command{args: []string{"GET", key}, key: key, idempotent: true},
			command{args: []string{"PTTL", key}, key: key, idempotent: true})
	}
	answers := l.sendDetached(ctx, commands...)
	now := time.Now()
	for i, name := range names {
		version, _ := answers[3*i+1].value.(string)
		left, there := answers[3*i+2].value.(int64)
		if version == "" || !there {
			return nil, errTagUnknown
		}
		age := tagLife - time.Duration(left+1)*time.Millisecond
		if strings.HasPrefix(version, tagDeleted) && !now.Add(-age).Before(begun) && !known.deletedBefore(version, begun) {
			return nil, errTagDeleted
		}
		tags = append(tags, tag{name, version})
	}
	return tags, nil
}

// tagMagic starts the header of a tagged value. An untagged value that happens to start with it gets an empty header,
// so that it is read back unchanged.
const tagMagic = "\x00tags\x00"

// encodeTagHeader returns the header of a tagged value: tagMagic, the number of tags, and the length-prefixed name and
// version of each. Numbers are uvarints.
func encodeTagHeader(tags []tag) string {
	b := binary.AppendUvarint([]byte(tagMagic), uint64(len(tags)))
	for _, t := range tags {
		for _, s := range [...]string{t.name, t.version} {
			b = append(binary.AppendUvarint(b, uint64(len(s))), s...)
		}
	}
	return string(b)
}

// splitTagHeader separates the tags from a stored value. ok is false if the header is malformed.
func splitTagHeader(text string) (tags []tag, value string, ok bool) {
	rest, marked := strings.CutPrefix(text, tagMagic)
	if !marked {
		return nil, text, true
	}
	number := func() (n uint64) {
		n, size := binary.Uvarint([]byte(rest[:min(len(rest), binary.MaxVarintLen64)]))
		if size <= 0 {
			rest = ""
			return 0
		}
		rest = rest[size:]
		return n
	}
	word := func() (s string) {
		n := number()
		if n == 0 || n > uint64(len(rest)) {
			return ""
		}
		s, rest = rest[:n], rest[n:]
		return s
	}
	for n := number(); n > 0; n-- {
		t := tag{word(), word()}
		if t.version == "" {
			return nil, "", false
		}
		tags = append(tags, t)
	}
	return tags, rest, true
}

// checkTags strips the tag headers from the values in all, and compares the tags with their current versions. It marks
// an invalidated value as missing. Unless the caller holds the lease for it, voidHeader is then set to the value's
// header. If a version cannot be read, it sets the result's err. If known is not nil, it also sets the results' states.
func (l *link) checkTags(ctx context.Context, known *knownTags, all []fetchResult) {
	var commands []command
	place := map[string]int{} // index of each tag's command
	for i := range all {
		f := &all[i]
		if !strings.HasPrefix(f.value, tagMagic) {
			continue
		}
		tags, value, ok := splitTagHeader(f.value)
		f.tags, f.voidHeader, f.value = tags, f.value[:len(f.value)-len(value)], value
		if !ok {
			f.tags = []tag{{}} // matches no version
		}
		for _, t := range f.tags {
			if _, asked := place[t.name]; !asked && t.version != "" {
				place[t.name] = len(commands)
				key := tagPrefix + t.name
				commands = append(commands, command{args: []string{"GET", key}, key: key, idempotent: true})
			}
			if known != nil && ok {
				f.states = append(f.states, known.state(tagPrefix+t.name)) // before reading the version, so that no change is missed
			}
		}
	}
	var answers []answer
	for part := range slices.Chunk(commands, maxPipeline) {
		answers = append(answers, l.sendDetached(ctx, part...)...)
	}
	for i := range all {
		f := &all[i]
		if f.voidHeader == "" {
			continue
		}
		holds := true
		for _, t := range f.tags {
			at, asked := place[t.name]
			if asked && answers[at].err != nil {
				f.err = answers[at].err
			}
			holds = holds && asked && answers[at].value == t.version
		}
		if holds || f.err != nil {
			f.voidHeader = ""
			continue
		}
		f.state, f.value, f.left = "missing", "", 0
		if f.token != 0 {
			f.voidHeader = ""
		}
	}
}

// maxRefetches limits how often an invalidated value is fetched again. Another process may store a value just as its
// tag is deleted.
const maxRefetches = 3

// fetch fetches keys and checks their tags. An invalidated value counts as missing: the caller gets the lease to
// replace it, or waits for the lease's holder.
func (c *Cache[T]) fetch(ctx context.Context, keys ...string) []fetchResult {
	questions := make([]fetchRequest, len(keys))
	for i, key := range keys {
		questions[i].key = key
	}
	all := c.link.fetch(ctx, c.keep.Load, questions...)
	return c.refetchInvalid(ctx, keys, all)
}

// refetchInvalid checks the tags of the results in all, and fetches the invalidated values again, up to maxRefetches
// times. It updates all in place and returns it.
func (c *Cache[T]) refetchInvalid(ctx context.Context, keys []string, all []fetchResult) []fetchResult {
	c.checkTags(ctx, all)
	for range maxRefetches {
		var places []int
		var questions []fetchRequest
		for i, f := range all {
			if f.voidHeader != "" {
				places, questions = append(places, i), append(questions, fetchRequest{keys[i], f.voidHeader})
			}
		}
		if len(places) == 0 {
			break
		}
		again := c.link.fetch(ctx, c.keep.Load, questions...)
		for i, q := range questions {
			// an older server does not support NOT
			if _, answered := errors.AsType[replyError](again[i].err); answered && !isTemporary(again[i].err) {
				questions[i].rejectPrefix = ""
				c.discard(ctx, q.key)
				again[i] = c.link.fetch(ctx, c.keep.Load, fetchRequest{key: q.key})[0]
			}
		}
		c.checkTags(ctx, again)
		for i, place := range places {
			again[i].rejectPrefix = questions[i].rejectPrefix
			all[place] = again[i]
		}
	}
	return all
}

// checkTags calls link.checkTags, and tracks the tags if the cache has a near cache.
func (c *Cache[T]) checkTags(ctx context.Context, all []fetchResult) {
	var known *knownTags
	if c.near != nil {
		known = &c.db.tags
	}
	c.link.checkTags(ctx, known, all)
}

// addTagHeaders prepends the current versions of the loader's tags to each value. If a tag was deleted after the loader
// started, or cannot be read, it clears the request so that nothing is stored.
func (c *Cache[T]) addTagHeaders(ctx context.Context, fillings ...*fillRequest) {
	var options *loadOptions
	var tags []tag
	var err error
	for _, f := range fillings {
		if f.options != options { // the requests of one loader are adjacent
			options = f.options
			options.mu.Lock()
			names := slices.Compact(slices.Sorted(slices.Values(options.tags)))
			options.mu.Unlock()
			if tags, err = nil, nil; len(names) > 0 {
				tags, err = c.link.tagVersions(ctx, &c.db.tags, names, options.begun)
			}
		}
		switch {
		case f.value == nil:
		case err != nil:
			*f = fillRequest{key: f.key, token: f.token, options: options, tagErr: err}
		case len(tags) > 0 || strings.HasPrefix(*f.value, tagMagic):
			text := encodeTagHeader(tags) + *f.value
			f.value, f.tags = &text, tags
		}
	}
}

// fill adds tag headers to the results of loaders and sends them to the server. A value is reported as not stored if
// one of its tags was deleted in the meantime.
func (c *Cache[T]) fill(ctx context.Context, fillings ...fillRequest) []fillResult {
	tagged := make([]*fillRequest, len(fillings))
	for i := range fillings {
		tagged[i] = &fillings[i]
	}
	c.addTagHeaders(ctx, tagged...)
	all := c.link.fill(ctx, fillings...)
	stored := make([]fetchResult, len(fillings))
	for i, f := range fillings {
		if len(f.tags) > 0 && all[i].stored {
			stored[i].value = *f.value
		}
	}
	c.link.checkTags(ctx, nil, stored)
	for i, f := range stored {
		all[i].stored = all[i].stored && f.voidHeader == "" && fillings[i].tagErr == nil
		if fillings[i].tagErr == errTagDeleted { // the value is invalid whether or not the server replied
			all[i].err = nil
		}
	}
	return all
}

// knownTags tracks the tags of near values, and the tags that this process has recently deleted.
type knownTags struct {
	mu      sync.Mutex
	byKey   map[string]weak.Pointer[tagState]
	pruneAt int                  // the size of byKey at which unreferenced entries are pruned
	deleted map[string]time.Time // by version; more precise than the server's TTL for ordering a deletion and a load
}

// recordDeletion records the time at which this process deleted a tag and gave it the new version.
func (k *knownTags) recordDeletion(version string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.deleted == nil || len(k.deleted) == tagTableSize {
		k.deleted = map[string]time.Time{}
	}
	k.deleted[version] = time.Now()
}

// deletedBefore reports whether this process created version, by DeleteTag, no later than begun.
func (k *knownTags) deletedBefore(version string, begun time.Time) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	at, here := k.deleted[version]
	return here && !begun.Before(at)
}

// tagState is shared by all near values with the same tag.
type tagState struct{ changed atomic.Bool }

// tagTableSize is the maximum size of knownTags.deleted, and the minimum of knownTags.pruneAt.
const tagTableSize = 1024

// state returns the tagState for a tag's key, creating it if necessary.
func (k *knownTags) state(key string) *tagState {
	k.mu.Lock()
	defer k.mu.Unlock()
	if s := k.byKey[key].Value(); s != nil {
		return s
	}
	if k.byKey == nil {
		k.byKey, k.pruneAt = map[string]weak.Pointer[tagState]{}, tagTableSize
	}
	if len(k.byKey) >= k.pruneAt {
		for key, s := range k.byKey {
			if s.Value() == nil {
				delete(k.byKey, key)
			}
		}
		k.pruneAt = max(tagTableSize, 2*len(k.byKey))
	}
	s := new(tagState)
	k.byKey[key] = weak.Make(s)
	return s
}

// invalidate invalidates the near values with the given tag keys, or all tagged values if keys is empty.
func (k *knownTags) invalidate(keys []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(keys) == 0 {
		for _, s := range k.byKey {
			if s := s.Value(); s != nil {
				s.changed.Store(true)
			}
		}
		clear(k.byKey)
	}
	for _, key := range keys {
		if s := k.byKey[key].Value(); s != nil {
			s.changed.Store(true)
		}
		delete(k.byKey, key)
	}
}
