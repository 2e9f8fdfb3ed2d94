package client

import (
	"cmp"
	"errors"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"
)

// A Ring distributes keys over independent servers by consistent hashing. T is the per-server value: a DB, or a value
// that Each derives from it.
//
// Adding or removing a server moves only the keys that it gains or loses. An unreachable server keeps its keys, because
// an invalidation would not reach both of two servers that hold the same key.
//
// All processes must use the same server names. The addresses may change.
type Ring[T any] struct {
	servers map[string]T
	points  []point
}

// point is the end of a ring segment that belongs to a server.
type point struct {
	at     uint64
	server string
}

// pointsPerServer is the number of ring segments per server. With 160, the servers' shares differ by about 10%.
const pointsPerServer = 160

// NewRing returns a Ring of the given servers, which are keyed by name.
func NewRing[T any](servers map[string]T) (*Ring[T], error) {
	if len(servers) == 0 {
		return nil, errors.New("client: a ring needs at least one server")
	}
	r := &Ring[T]{servers: make(map[string]T, len(servers))}
	for name, server := range servers {
		r.servers[name] = server
		for i := range pointsPerServer {
			r.points = append(r.points, point{xxhash.Sum64String(strconv.Itoa(i) + "\x00" + name), name})
		}
	}
	slices.SortFunc(r.points, func(a, b point) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.server, b.server)) })
	return r, nil
}

// Each returns a Ring with the same key distribution as r, whose values are the results of make for each server, such
// as a Cache or a Limiter.
func Each[T, U any](r *Ring[T], make func(server T) U) *Ring[U] {
	all := &Ring[U]{servers: map[string]U{}, points: r.points}
	for name, server := range r.servers {
		all.servers[name] = make(server)
	}
	return all
}

// For returns the server that owns key. As in a cluster, if the key has a hash tag in braces, only the tag is hashed,
// so related keys can be kept together.
func (r *Ring[T]) For(key string) T { return r.servers[r.serverName(key)] }

// serverName returns the name of the server that owns key.
func (r *Ring[T]) serverName(key string) string {
	if _, rest, ok := strings.Cut(key, "{"); ok {
		if tag, _, ok := strings.Cut(rest, "}"); ok && tag != "" {
			key = tag
		}
	}
	at := xxhash.Sum64String(key)
	i, _ := slices.BinarySearchFunc(r.points, at, func(p point, at uint64) int { return cmp.Compare(p.at, at) })
	return r.points[i%len(r.points)].server
}

// Split groups keys by the server that owns them, for use with Cache.GetMany.
func (r *Ring[T]) Split(keys []string) iter.Seq2[T, []string] {
	return func(yield func(T, []string) bool) {
		parts := map[string][]string{}
		for _, key := range keys {
			name := r.serverName(key)
			parts[name] = append(parts[name], key)
		}
		for name, part := range parts {
			if !yield(r.servers[name], part) {
				return
			}
		}
	}
}
