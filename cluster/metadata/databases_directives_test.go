package metadata

import "testing"

func TestEditOfOtherDirectivesKeepsDBConfig(t *testing.T) {
	c := newSettingsCluster(t)
	with := func(o OfferDirectives, maxBytes int64) Op {
		o.Directives = append(o.Directives, DatabaseConfig{DB: 2, MaxBytes: maxBytes})
		return o
	}
	c.apply("x has the directive", limitDirective("x", 10), 10)
	c.apply("y lacks it", with(OfferDirectives{Node: "y"}, 1), 10)
	c.apply("DB.CONFIG", setLimit(30), 30)
	c.apply("y edits another", with(OfferDirectives{Node: "y"}, 2), 30)
	c.apply("x edits another", with(limitDirective("x", 10), 3), 30)
	c.apply("y adds the same", limitDirective("y", 10), 30)
	c.apply("y removes it", OfferDirectives{Node: "y"}, 30)
	c.apply("x is restored under a new ID", limitDirective("z", 10), 30)
	c.apply("y adds a different one", limitDirective("y", 20), 20)
	c.apply("DB.CONFIG", setLimit(40), 40)
	c.apply("x edits another again", with(limitDirective("x", 10), 4), 40)
}
