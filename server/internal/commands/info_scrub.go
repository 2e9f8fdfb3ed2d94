package commands

import "github.com/larder-db/larder/server/node"

// infoScrub writes the status of scrubbing. Times are in Unix seconds, and 0 before the first complete pass.
func infoScrub(n *node.Node, b *infoText) {
	s := n.ScrubStatus()
	b.flag("larder_scrub_in_progress", s.Running)
	b.int("larder_scrub_last_time", s.Verified/1000)
	b.int("larder_scrub_last_compare_time", s.Compared/1000)
	b.flag("larder_scrub_late", s.Late)
	b.int("larder_scrub_damaged_files", s.DamagedFiles)
	b.int("larder_scrub_unverified_files", s.UnverifiedFiles)
	b.int("larder_scrub_mismatches", s.Mismatches)
	b.text("larder_scrub_problem", s.Problem)
}
