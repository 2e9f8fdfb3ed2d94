package events

import (
	"context"
	"log/slog"
	"slices"
	"strings"

	"github.com/larder-db/larder/cluster/control"
)

// kindKey is the attribute that makes a log record an event.
const kindKey = "event"

// Logger returns a logger that writes to next, and adds events to the Log whatever the level of next.
func (l *Log) Logger(next *slog.Logger) *slog.Logger {
	return slog.New(handler{log: l, next: next.Handler()})
}

type handler struct {
	log   *Log
	next  slog.Handler
	attrs []slog.Attr // from Logger.With
}

// Enabled implements slog.Handler.
func (h handler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo || h.next.Enabled(ctx, level)
}

// Handle implements slog.Handler.
func (h handler) Handle(ctx context.Context, r slog.Record) error {
	attrs := slices.AppendSeq(slices.Clip(h.attrs), r.Attrs)
	if at := slices.IndexFunc(attrs, func(a slog.Attr) bool { return a.Key == kindKey }); at >= 0 && r.Level >= slog.LevelInfo {
		var details []string
		for i, a := range attrs {
			if i != at {
				details = append(details, a.Key+"="+a.Value.Resolve().String())
			}
		}
		h.log.add(control.Event{Time: r.Time.UnixMilli(), Kind: attrs[at].Value.String(), Message: r.Message, Details: strings.Join(details, ", ")})
	}
	if !h.next.Enabled(ctx, r.Level) {
		return nil
	}
	return h.next.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.log, h.next.WithAttrs(attrs), slices.Concat(h.attrs, attrs)}
}

// WithGroup implements slog.Handler.
func (h handler) WithGroup(name string) slog.Handler {
	return handler{h.log, h.next.WithGroup(name), h.attrs}
}
