package session

import (
	"testing"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/acl"
)

func TestRateSchedule(t *testing.T) {
	const rate = 200
	var u accountUsage
	for _, begin := range []time.Duration{0, time.Hour} { // an idle hour earns no more than one burst
		now, commands := begin, 0
		for ; now < begin+10*time.Second; commands++ {
			delay := u.reserve(now, rate)
			if (delay == 0) != (commands < rate) {
				t.Fatalf("command %d is delayed by %v", commands, delay)
			}
			now += delay
		}
		if commands != 11*rate {
			t.Errorf("%d commands ran in 10 s, want %d", commands, 11*rate)
		}
	}
}

func TestNewRulesNeedUpgradedNodes(t *testing.T) {
	rules := acl.Rules{Commands: rights.NewTable(nil)}
	for rule, isNew := range map[string]bool{"alldbs": false, "db=1": true, "(resetdbs)": true, "max-connections=1": true, "max-commands-per-second=1": true} {
		u, err := rules.Apply(rules.New("u"), []string{rule})
		if err != nil {
			t.Fatal(err)
		}
		for other, blocks := range map[cluster.Node]bool{
			{ID: "other", FeatureLevel: 4, State: cluster.NodeUp}:   true,
			{ID: "other", FeatureLevel: 5, State: cluster.NodeUp}:   false,
			{ID: "other", FeatureLevel: 4, State: cluster.NodeGone}: false,
			{ID: "self", FeatureLevel: 4, State: cluster.NodeUp}:    false,
		} {
			v := &cluster.View{Document: &cluster.Document{Nodes: []cluster.Node{other}}}
			if err := checkUserLevels(v, "self", []*acl.User{u}); (err != nil) != (isNew && blocks) {
				t.Errorf("%s with %+v: %v", rule, other, err)
			}
		}
	}
}
