// Package tables accounts for the tables on the Go heap that clients can grow, such as tracked keys and subscriptions.
package tables
