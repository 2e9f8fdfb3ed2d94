package metadata

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
)

// id returns the ID of test node n.
func id(n int) NodeID { return NodeID(fmt.Sprintf("%040x", n)) }

// makeNode returns a valid description of test node n.
func makeNode(n int, zone string) Node {
	return Node{
		ID: id(n), Client: fmt.Sprintf("10.0.0.%d:6379", n), Peer: fmt.Sprintf("10.0.0.%d:16379", n),
		Zone: zone, Release: "1.0", FeatureLevel: MinLevel, State: NodeUp,
	}
}

const clusterID = "00000000000000000000000000000000000000cc"

// oneNodeCluster returns the metadata of a cluster of one node whose shards are bootstrapped.
func oneNodeCluster(t testing.TB, shards, replicas int) Cluster {
	t.Helper()
	d, err := Found(clusterID, 1<<63+1, makeNode(1, ""), shards, replicas)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range d.Shards {
		d = mustApply(t, d, SetBorn{s.ID, id(1)})
	}
	return d
}

// mustApply applies operations in order, and fails the test if one is refused.
func mustApply(t testing.TB, d Cluster, list ...Op) Cluster {
	t.Helper()
	for _, o := range list {
		next, _, err := ApplyChange(d, o.Apply)
		if err != nil {
			t.Fatalf("%T %+v: %v", o, o, err)
		}
		d = next
	}
	return d
}

// TestMetadataEncodingRoundTrips also checks that malformed encodings are rejected.
func TestMetadataEncodingRoundTrips(t *testing.T) {
	d := mustApply(t, oneNodeCluster(t, 3, 3), Join{Node: makeNode(2, "z")}, MigrateSlots{From: 1, To: 2, Slots: []Range{{From: 0, To: 9}}},
		MoveReplica{Shard: 3, From: id(1), To: id(2)})
	b, err := d.Encode()
	if err != nil {
		t.Fatal(err)
	}
	again, err := Decode(b)
	if err != nil || !reflect.DeepEqual(again, d) {
		t.Fatalf("%v: %+v became %+v", err, d, again)
	}
	for what, b := range map[string]string{
		"unknown field":   strings.Replace(string(b), `"epoch"`, `"epocks"`, 1),
		"unexpected data": string(b) + "{}",
		"truncated":       string(b[:len(b)-1]),
		"not JSON":        "x",
		"empty":           "{}",
	} {
		if _, err := Decode([]byte(b)); err == nil {
			t.Errorf("%s: accepted", what)
		}
	}
}

func TestMetadataCloneIsDeep(t *testing.T) {
	d := mustApply(t, oneNodeCluster(t, 2, 3), Join{Node: makeNode(2, "z")}, MigrateSlots{From: 1, To: 2, Slots: []Range{{From: 0, To: 9}}})
	before, _ := d.Encode()
	c := d.Clone()
	c.Voters[0], c.Nodes[0].Zone, c.Shards[0].Replicas[0], c.Shards[0].Slots[0].To, c.Migrations[0].Slots[0].To = "x", "x", "x", 5, 5
	if after, _ := d.Encode(); string(after) != string(before) {
		t.Fatal("modifying the clone changed the original")
	}
}

// TestValidateReportsEveryFault checks that Validate detects each kind of invalid metadata, and reports several faults together.
func TestValidateReportsEveryFault(t *testing.T) {
	for want, corrupt := range map[string]func(d *Cluster){
		"the cluster's ID":                   func(d *Cluster) { d.ClusterID = "x" },
		"the replication factor 0":           func(d *Cluster) { d.ReplicationFactor = 0 },
		"there are no nodes":                 func(d *Cluster) { d.Nodes = nil },
		"is listed twice":                    func(d *Cluster) { d.Nodes = append(d.Nodes, d.Nodes[0]) },
		"the client address":                 func(d *Cluster) { d.Nodes[0].Client = "nowhere" },
		"the peer address":                   func(d *Cluster) { d.Nodes[0].Peer = ":1" },
		"the admin address":                  func(d *Cluster) { d.Nodes[0].Admin = "h:99999" },
		"the zone":                           func(d *Cluster) { d.Nodes[0].Zone = "a\nb" },
		"the client address with TLS":        func(d *Cluster) { d.Nodes[0].Secure = "x" },
		"the release":                        func(d *Cluster) { d.Nodes[0].Release = strings.Repeat("x", 256) },
		"the feature level 0":                func(d *Cluster) { d.Nodes[0].FeatureLevel = 0 },
		`unknown state "odd"`:                func(d *Cluster) { d.Nodes[0].State = "odd" },
		"2 voters of the meta group":         func(d *Cluster) { d.Voters = append(d.Voters, id(2)) },
		"the meta group: ":                   func(d *Cluster) { d.Voters[0] = id(9) },
		"there are no shards":                func(d *Cluster) { d.Shards = nil },
		"has the number of the meta group":   func(d *Cluster) { d.Shards[0].ID = 0 },
		"shard 1 is listed twice":            func(d *Cluster) { d.Shards[1].ID = 1 },
		"shard 1: 0 replicas":                func(d *Cluster) { d.Shards[0].Replicas = nil },
		"is not a member":                    func(d *Cluster) { d.Shards[0].Replicas[0] = id(9) },
		"its bootstrap node":                 func(d *Cluster) { d.Shards[0].Founder, d.Shards[0].Born = id(9), false },
		"slot 0 has no owner":                func(d *Cluster) { d.Shards[0].Slots[0].From = 1 },
		"is owned by shard 1 and by":         func(d *Cluster) { d.Shards[0].Slots[0].To++ },
		"are not sorted":                     func(d *Cluster) { d.Shards[0].Slots = []Range{{From: 0, To: 1}, {From: 2, To: 8191}} },
		"invalid slot range 8192 to 16384":   func(d *Cluster) { d.Shards[1].Slots[0].To = Slots },
		"move 1: its ID":                     func(d *Cluster) { d.NextID = 1 },
		"move 1: there is no shard 7":        func(d *Cluster) { d.Moves[0].Shard = 7 },
		"move 1: it has neither":             func(d *Cluster) { d.Moves[0].From, d.Moves[0].To = "", "" },
		"is not one of the shard's replicas": func(d *Cluster) { d.Moves[0].To = id(9) },
		"is still one of":                    func(d *Cluster) { d.Moves[0].From = d.Moves[0].To },
		"another move of the shard involves": func(d *Cluster) {
			d.NextID++
			d.Moves = append(d.Moves, Move{ID: d.NextID - 1, Shard: 2, To: d.Moves[0].To})
		},
		"migration 2: unknown state":        func(d *Cluster) { d.Migrations[0].State = "" },
		"migration 2: from a shard to itse": func(d *Cluster) { d.Migrations[0].To = d.Migrations[0].From },
		"migration 2: it has no slots":      func(d *Cluster) { d.Migrations[0].Slots = nil },
		"shard 1 does not own all":          func(d *Cluster) { d.Migrations[0].Slots[0].To = 9000 },
		"is part of migration 2 and of":     func(d *Cluster) { d.Migrations = append(d.Migrations, d.Migrations[0]) },
	} {
		d := mustApply(t, oneNodeCluster(t, 2, 3), Join{Node: makeNode(2, "z")}, MoveReplica{Shard: 2, From: id(1), To: id(2)},
			MigrateSlots{From: 1, To: 2, Slots: []Range{{From: 0, To: 9}}})
		if err := d.Validate(); err != nil {
			t.Fatal(err)
		}
		corrupt(&d)
		if err := d.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("wanted a fault %q, got %v", want, err)
		}
	}
	d := oneNodeCluster(t, 2, 3)
	d.Nodes[0].Zone, d.Nodes[0].Release, d.Voters = "\x00", "\x01", nil
	if err := d.Validate(); strings.Count(err.Error(), "\n") != 2 {
		t.Errorf("want three faults, got %v", err)
	}
}

func TestViewLooksUpLeadersAndAddresses(t *testing.T) {
	d := mustApply(t, oneNodeCluster(t, 2, 3), Join{Node: makeNode(2, "")}, SetLeader{2, id(2), 4}, SetLeader{2, id(1), 3})
	v := NewView(&d)
	if v.Leader(v.Shard(1)).ID != id(1) || v.Leader(v.Shard(2)).ID != id(2) || v.Shard(3) != nil {
		t.Error("the leaders are wrong")
	}
	if v.Address(id(2)) != "10.0.0.2:16379" || v.Address(id(3)) != "" {
		t.Error("the addresses are wrong")
	}
}
