package governor

import (
	"slices"
	"testing"
	"time"
)

func TestQueueOrder(t *testing.T) {
	const second = time.Second
	for _, c := range []struct {
		name            string
		policy          QueuePolicy
		now             time.Duration
		abandoned       int
		served, dropped []int
		refused         int64
	}{
		{name: "no rules", now: time.Hour, served: []int{9, 1, 2, 3, 4}},
		{name: "short delay", policy: QueuePolicy{NewestFirstAfter: 5 * second}, now: 5 * second, served: []int{9, 1, 2, 3, 4}},
		{name: "standing queue", policy: QueuePolicy{NewestFirstAfter: 3 * second}, now: 5 * second, served: []int{9, 4, 3, 2, 1}},
		{name: "overdue", policy: QueuePolicy{MaxDelay: 2 * second}, now: 5 * second, served: []int{9, 3, 4}, dropped: []int{1, 2}, refused: 2},
		{name: "too many", policy: QueuePolicy{MaxLength: 1}, now: 5 * second, served: []int{9, 4}, dropped: []int{1, 2, 3}, refused: 3},
		{name: "abandoned", abandoned: 2, now: 5 * second, served: []int{9, 1, 3, 4}, dropped: []int{2}},
	} {
		var served, dropped []int
		q := Queue[int]{Policy: c.policy, IsAbandoned: func(i int) bool { return i == c.abandoned }, Drop: func(i int) { dropped = append(dropped, i) }}
		q.Push(0, 9, true)
		for i := 1; i <= 4; i++ {
			q.Push(time.Duration(i)*second, i, false)
		}
		for i, ok := q.Pop(c.now); ok; i, ok = q.Pop(c.now) {
			served = append(served, i)
		}
		if !slices.Equal(served, c.served) || !slices.Equal(dropped, c.dropped) {
			t.Errorf("%s: served %v and dropped %v, want %v and %v", c.name, served, dropped, c.served, c.dropped)
		}
		if s := q.Stats(); s.Length != 0 || s.Refused != c.refused || s.Refused+s.Abandoned != int64(len(c.dropped)) {
			t.Errorf("%s: %+v, want %d refused of %d dropped", c.name, s, c.refused, len(c.dropped))
		}
	}
}

func TestQueueSweep(t *testing.T) {
	var dropped []int
	q := Queue[int]{Policy: QueuePolicy{MaxDelay: 8}, IsAbandoned: func(i int) bool { return i == 3 }, Drop: func(i int) { dropped = append(dropped, i) }}
	for i := 1; i <= 4; i++ {
		q.Push(time.Duration(i), i, false)
	}
	q.Sweep(10)
	if want := (QueueStats{Length: 2, Delay: 7 + 9, Refused: 1, Abandoned: 1}); q.Stats() != want || !slices.Equal(dropped, []int{3, 1}) {
		t.Errorf("dropped %v with %+v, want [3 1] with %+v", dropped, q.Stats(), want)
	}
}

// quotaModel is a process with a CPU quota, an endless queue, and other work that gets the rest of the quota.
type quotaModel struct {
	share QueueShare
	now   time.Duration
}

// run returns the mean CPUs that the queue and the other work have got.
func (m *quotaModel) run(intervals int, quota, otherDemand float64) (queue, other float64) {
	const work = 300 * time.Microsecond
	for range intervals {
		end, spent := m.now+QueueShareInterval, time.Duration(0)
		allowed, wanted := time.Duration(quota*float64(QueueShareInterval)), time.Duration(otherDemand*float64(QueueShareInterval))
		for spent+work <= allowed && m.now+m.share.Pause(m.now) < end {
			m.now += m.share.Pause(m.now) + work
			m.share.Charge(m.now, work)
			spent += work
		}
		m.now = max(m.now, end)
		load := QueueLoad{Elapsed: QueueShareInterval, ProcessCPU: min(spent+wanted, allowed), CPUs: 2}
		if spent+wanted+work > allowed {
			load.OtherDelay = 5 * ToleratedDelay
		}
		m.share.Observe(load)
		queue, other = queue+spent.Seconds(), other+(load.ProcessCPU-spent).Seconds()
	}
	total := float64(intervals) * QueueShareInterval.Seconds()
	return queue / total, other / total
}

func TestQueueShare(t *testing.T) {
	m := quotaModel{share: NewQueueShare(2)}
	for _, c := range []struct {
		name                         string
		quota, demand                float64
		minQueue, maxQueue, minOther float64
	}{
		{"idle machine", 2, 0, 0.7, 0.8, 0},
		{"busy machine", 2, 2, 0.45, 0.55, 1.45},
		{"overload under a quota", 0.25, 1, 0.05, 0.07, 0.18},
		{"light load under a quota", 0.25, 0.05, 0.13, 0.2, 0.04},
		{"idle machine again", 2, 0, 0.7, 0.8, 0},
	} {
		m.run(10, c.quota, c.demand)
		if queue, other := m.run(50, c.quota, c.demand); queue < c.minQueue || queue > c.maxQueue || other < c.minOther {
			t.Errorf("%s: the queue got %.3f CPUs and other work %.3f, want %v to %v and at least %v", c.name, queue, other, c.minQueue, c.maxQueue, c.minOther)
		}
	}
}

func TestQueueShareIgnoresSuspension(t *testing.T) {
	s := NewQueueShare(2)
	s.Observe(QueueLoad{Elapsed: QueueShareInterval, OtherDelay: time.Second, CPUs: 2})
	s.Charge(time.Second, 75*time.Millisecond)
	if pause := s.Pause(time.Second); pause <= 0 || pause > 20*time.Millisecond {
		t.Errorf("the pause is %v, want up to 20 ms", pause)
	}
}
