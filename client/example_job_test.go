package client_test

import (
	"context"
	"fmt"
	"log"
	"sync"

	"github.com/larder-db/larder/client"
)

// Ledger simulates a database that several processes write. It stores the fencing token of its last writer, and rejects lower tokens.
type Ledger struct {
	mu    sync.Mutex
	fence int64
	Paid  map[string]int // how often each invoice was paid
}

func (l *Ledger) pay(token int64, invoice string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if token < l.fence {
		return fmt.Errorf("a later job has written already: %w", client.ErrLost)
	}
	if l.fence = token; l.Paid == nil {
		l.Paid = map[string]int{}
	}
	l.Paid[invoice]++
	return nil
}

func (l *Ledger) isPaid(invoice string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.Paid[invoice] > 0
}

// Payday pays all unpaid invoices. It may run in many processes at once: one does the work, and the others find it done.
func Payday(ctx context.Context, db *client.DB, ledger *Ledger, invoices []string) error {
	reports := client.NewCache[string](db, "report:", client.Keep{})
	return db.Mutex("payday").Do(ctx, func(ctx context.Context, token int64) error {
		for _, invoice := range invoices {
			if ledger.isPaid(invoice) {
				continue
			}
			if err := context.Cause(ctx); err != nil { // the lock is lost, or the caller has cancelled
				return err
			}
			if err := ledger.pay(token, invoice); err != nil {
				return err
			}
		}
		// Store the report even if all invoices were already paid, because the earlier run may have failed to store it.
		return reports.PutFenced(ctx, token, "payday", fmt.Sprint(len(invoices), " invoices were paid"))
	})
}

// A job that several processes start, and that must do its work once.
func Example_job() {
	db := client.OpenLarder() // client.Open("larder://cache-0") in a program
	defer db.Close()
	ctx := context.Background()
	ledger := &Ledger{}

	for range 2 {
		if err := Payday(ctx, db, ledger, []string{"a", "b", "c"}); err != nil {
			log.Fatal(err)
		}
	}
	report, err := client.NewCache[string](db, "report:", client.Keep{}).Peek(ctx, "payday")
	fmt.Println(report, err, ledger.Paid)

	// Output: 3 invoices were paid <nil> map[a:1 b:1 c:1]
}
