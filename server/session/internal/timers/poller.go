package timers

import "time"

// The poll interval is MinPollInterval, plus the same again for every conditionsPerStep conditions, up to maxPollInterval.
const (
	MinPollInterval   = time.Millisecond
	conditionsPerStep = 64
	maxPollInterval   = 10 * time.Millisecond
)

// Poller polls conditions that send no notification.
type Poller struct {
	post       func(func()) bool
	afterRound func()

	conditions []func(now time.Time) (done bool)
	scheduled  bool // the next round is scheduled or running
	polling    bool // it is running
}

// Init prepares the poller of the loop on which post runs its argument. afterRound is called whenever all conditions have been polled.
func (p *Poller) Init(post func(func()) bool, afterRound func()) {
	p.post, p.afterRound = post, afterRound
}

// Add calls poll every few milliseconds, until it returns true.
func (p *Poller) Add(poll func(now time.Time) (done bool)) {
	p.conditions = append(p.conditions, poll)
	p.schedule()
}

// Len returns the number of conditions that wait for the next round.
func (p *Poller) Len() int { return len(p.conditions) }

// IsPolling reports whether the caller runs within a round.
func (p *Poller) IsPolling() bool { return p.polling }

func (p *Poller) schedule() {
	if p.scheduled || len(p.conditions) == 0 {
		return
	}
	p.scheduled = true
	next := min(maxPollInterval, MinPollInterval*time.Duration(1+len(p.conditions)/conditionsPerStep))
	time.AfterFunc(next, func() { p.post(p.pollAll) })
}

// pollAll polls each condition once, drops those that are done, and schedules the next round.
func (p *Poller) pollAll() {
	conditions, now := p.conditions, time.Now()
	p.conditions, p.polling = nil, true
	for _, poll := range conditions {
		if !poll(now) {
			p.conditions = append(p.conditions, poll)
		}
	}
	p.polling, p.scheduled = false, false
	p.afterRound()
	p.schedule()
}
