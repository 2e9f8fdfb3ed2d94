package server

import (
	"context"
	"log/slog"
	"regexp"
	"slices"

	"github.com/larder-db/larder/server/config"
)

// hide-user-data-from-log relies on two conventions. A log line has user data only in one of userDataAttrs, or within the text of one of
// errorAttrs. Such a text quotes user data with %q, or has it in hexadecimal after the words in userDataInText.
var (
	userDataAttrs  = []string{"arguments", "channel", "key"}
	errorAttrs     = []string{"because", "detail", "error", "panic", "reason"}
	userDataInText = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|(record key |out of order: )[0-9a-f]+(?: after [0-9a-f]+)?`)
)

const hiddenUserData = "(hidden)"

// HideUserData returns a logger that writes to log, without user data while hide-user-data-from-log is set.
func HideUserData(log *slog.Logger, c *config.Config) *slog.Logger {
	return slog.New(userDataFilter{log.Handler(), c})
}

type userDataFilter struct {
	slog.Handler
	config *config.Config
}

// Handle implements slog.Handler.
func (f userDataFilter) Handle(ctx context.Context, r slog.Record) error {
	if !f.config.Load().HideUserDataFromLog {
		return f.Handler.Handle(ctx, r)
	}
	filtered := slog.NewRecord(r.Time, r.Level, withoutUserData(r.Message), r.PC) // Pebble's errors arrive as messages
	for a := range r.Attrs {
		switch {
		case slices.Contains(userDataAttrs, a.Key):
			a.Value = slog.StringValue(hiddenUserData)
		case slices.Contains(errorAttrs, a.Key):
			a.Value = slog.StringValue(withoutUserData(a.Value.Resolve().String()))
		}
		filtered.AddAttrs(a)
	}
	return f.Handler.Handle(ctx, filtered)
}

// WithAttrs implements slog.Handler. The attributes must have no user data.
func (f userDataFilter) WithAttrs(attrs []slog.Attr) slog.Handler {
	return userDataFilter{f.Handler.WithAttrs(attrs), f.config}
}

// WithGroup implements slog.Handler.
func (f userDataFilter) WithGroup(name string) slog.Handler {
	return userDataFilter{f.Handler.WithGroup(name), f.config}
}

func withoutUserData(text string) string {
	return userDataInText.ReplaceAllString(text, "${1}"+hiddenUserData)
}

// hideUserDataIn applies hide-user-data-from-log to an error that the server's caller will log. err may be nil.
func hideUserDataIn(err error, c *config.Config) error {
	if err == nil || !c.Load().HideUserDataFromLog {
		return err
	}
	return filteredError{err}
}

type filteredError struct{ cause error }

func (e filteredError) Error() string { return withoutUserData(e.cause.Error()) }
func (e filteredError) Unwrap() error { return e.cause }
