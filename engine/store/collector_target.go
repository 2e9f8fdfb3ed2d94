package store

import "math"

// Shares of garbage in value files.
const (
	// tightGarbage is the share in all files above which the collector runs if space is short. Under uniformly random overwrites, its
	// victims then have about as much garbage as live data.
	tightGarbage = 0.26
	// roomyGarbage is that share if space is plentiful. The collector then copies half as much.
	roomyGarbage = 0.40
	// garbageMargin is how far the share may exceed its target before the collector must free as much as checkpoints add.
	garbageMargin = 0.02
	// cheapGarbage is the share in one file at which the file is collected in any case.
	cheapGarbage = 0.875
)

// Times that each file is estimated while as many keys change as the files have records, if space is short and if it is plentiful.
const (
	tightSurveys = 48
	roomySurveys = 12
)

// SetRoom sets how plentiful disk space is, from 0, the default, to 1. With more room, the store keeps more garbage in its value
// files, and copies fewer values.
func (s *Store) SetRoom(room float64) {
	room = min(max(room, 0), 1)
	if before := math.Float64frombits(s.collector.room.Swap(math.Float64bits(room))); room < before {
		s.wakeCollector()
	}
}

// targetGarbage returns the share of garbage in all files above which the collector runs.
func (c *collector) targetGarbage() float64 {
	return tightGarbage + float64(math.Float64frombits(c.room.Load())*(roomyGarbage-tightGarbage))
}

// maxGarbage returns the share above which the collector must free as much as checkpoints add.
func (c *collector) maxGarbage() float64 { return c.targetGarbage() + garbageMargin }

// surveysPerCycle returns a value between tightSurveys and roomySurveys.
func (c *collector) surveysPerCycle() float64 {
	return tightSurveys + float64(math.Float64frombits(c.room.Load())*(roomySurveys-tightSurveys))
}
