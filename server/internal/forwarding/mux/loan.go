package mux

import "fmt"

// A window per round trip is too little for a large value. Each end therefore lends its peer loanBudget bytes, which all
// channels share. A channel without credit borrows from that at once, and the receiver repays each byte that it consumes or
// discards. The loans of paused channels only make the others fall back on their windows.

const (
	// loanBudget limits the unconsumed input of a link beyond the windows of its channels.
	loanBudget = 32 << 20
	// A ping whose channel field is at least minLoanBudget announces that budget.
	minLoanBudget = 1 << 16
	// maxLoanBudget limits how much of an announced budget is used.
	maxLoanBudget = 1 << 30
)

// loans is a link's account of both budgets.
type loans struct {
	available int // bytes that the channels may still borrow from the peer
	borrowed  int // bytes that they have borrowed, and the peer has not repaid
	lent      int // bytes that the peer has borrowed, and this end has not repaid
}

func (k *Link) announceLoanBudget() { k.sendPing(loanBudget) }

func (k *Link) handleLoanBudget(budget uint32) {
	k.loans.available = max(int(min(budget, maxLoanBudget))-k.loans.borrowed, 0)
}

// mayBorrow returns the bytes that the channel may send beyond its credit. It gets at most half of what the others have left.
func (c *Channel) mayBorrow() int { return max(c.link.loans.available-c.borrowed, 0) / 2 }

func (c *Channel) borrow(n int) {
	c.borrowed += n
	c.link.loans.borrowed += n
	c.link.loans.available -= n
}

// handleRepayment handles the return of n borrowed bytes. c is nil if this end has closed the channel.
func (k *Link) handleRepayment(c *Channel, n int) error {
	if n > k.loans.borrowed {
		return fmt.Errorf("%w: repayment beyond the loans", ErrProtocol)
	}
	k.loans.borrowed -= n
	k.loans.available += n
	if c != nil {
		c.borrowed = max(c.borrowed-n, 0) // an earlier channel with its ID may have borrowed them
		c.endStarvation()
	}
	return nil
}

// handleBorrowedData handles data that counts against the budget. c is nil if this end has closed the channel.
func (k *Link) handleBorrowedData(c *Channel, id uint32, p []byte) error {
	if k.loans.lent += len(p); k.loans.lent > loanBudget {
		return fmt.Errorf("%w: data beyond the budget of the link", ErrProtocol)
	}
	if c == nil {
		k.repay(id, len(p))
		return nil
	}
	c.lent += len(p)
	return c.accept(p)
}

// repay returns n bytes that the peer's channel has borrowed, even if that is closed.
func (k *Link) repay(id uint32, n int) {
	k.loans.lent -= n
	for ; n > 0; n -= maxValue {
		k.sendHeader(header{kind: frameRepayment, value: min(n, maxValue), channel: id})
	}
}

// repayUpTo repays up to n bytes of the channel's loan, and returns their number.
func (c *Channel) repayUpTo(n int) int {
	n = min(n, c.lent)
	c.lent -= n
	c.link.repay(c.id, n)
	return n
}
