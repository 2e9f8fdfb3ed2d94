package client

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"
)

// telemetry reports commands to OpenTelemetry, following its semantic conventions for databases, and counts cache
// results and limiter decisions. Without providers it does nothing.
type telemetry struct {
	tracer   trace.Tracer
	duration metric.Float64Histogram
	values   metric.Int64Counter
	limits   metric.Int64Counter

	operations    sync.Map     // *operation by name
	untracedUntil atomic.Int64 // no spans are started before this Unix time in nanoseconds, because there was no provider recently
}

func newTelemetry(o Options) *telemetry {
	const name = "github.com/larder-db/larder/client"
	meter := o.MeterProvider.Meter(name)
	// The names are valid, and an instrument is usable even if an error is returned.
	duration, _ := meter.Float64Histogram("db.client.operation.duration", metric.WithUnit("s"),
		metric.WithDescription("Duration of database client operations."),
		metric.WithExplicitBucketBoundaries(0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5, 10))
	values, _ := meter.Int64Counter("larder.client.cache.values", metric.WithUnit("{value}"),
		metric.WithDescription("Values returned by a cache, by origin."))
	limits, _ := meter.Int64Counter("larder.client.limiter.requests", metric.WithUnit("{request}"),
		metric.WithDescription("Rate limiter decisions. Unchecked requests got no reply from the server and do not count against their limits."))
	return &telemetry{tracer: o.TracerProvider.Tracer(name), duration: duration, values: values, limits: limits}
}

// recordDecision counts a limiter's decision: allowed, refused, or unchecked after an error.
func (t *telemetry) recordDecision(ctx context.Context, prefix string, d Decision, err error) {
	decision := "refused"
	switch {
	case err != nil:
		decision = "unchecked"
	case d.OK:
		decision = "allowed"
	}
	t.limits.Add(ctx, 1, metric.WithAttributes(attribute.String("larder.limiter.prefix", prefix), attribute.String("larder.limiter.decision", decision)))
}

// operation caches the attributes and options for one command name.
type operation struct {
	attributes []attribute.KeyValue
	start      []trace.SpanStartOption
	succeeded  []metric.RecordOption
}

// operation returns the span name and the cached attributes for a command or a pipeline.
func (t *telemetry) operation(commands []command) (name string, o *operation) {
	if name = commands[0].args[0]; len(commands) > 1 {
		name = "PIPELINE " + name
	}
	if known, ok := t.operations.Load(name); ok {
		return name, known.(*operation)
	}
	o = &operation{attributes: []attribute.KeyValue{attribute.String("db.system.name", "redis"), attribute.String("db.operation.name", name)}}
	o.start = []trace.SpanStartOption{trace.WithSpanKind(trace.SpanKindClient), trace.WithAttributes(o.attributes...)}
	o.succeeded = []metric.RecordOption{metric.WithAttributes(o.attributes...)}
	t.operations.Store(name, o) // bounded: the client sends few kinds of commands
	return name, o
}

// measurement is the span and start time of commands in flight.
type measurement struct {
	telemetry *telemetry
	operation *operation
	span      trace.Span // nil if not traced
	began     time.Time
}

// begin starts a measurement before commands are sent. The caller must call its end method with the answers.
func (t *telemetry) begin(ctx context.Context, commands []command) (context.Context, measurement) {
	name, o := t.operation(commands)
	began := time.Now()
	if began.UnixNano() < t.untracedUntil.Load() {
		return ctx, measurement{t, o, nil, began}
	}
	ctx, span := t.tracer.Start(ctx, name, o.start...)
	if !span.SpanContext().IsValid() {
		t.untracedUntil.Store(began.Add(time.Second).UnixNano())
	}
	if len(commands) > 1 {
		span.SetAttributes(attribute.Int("db.operation.batch.size", len(commands)))
	}
	return ctx, measurement{t, o, span, began}
}

// end records the duration and the first error among answers, and ends the span.
func (m measurement) end(ctx context.Context, answers []answer) {
	options := m.operation.succeeded
	for _, a := range answers {
		if a.err != nil {
			kind := attribute.String("error.type", errorType(a.err))
			options = []metric.RecordOption{metric.WithAttributes(append(m.operation.attributes[:2:2], kind)...)}
			if m.span != nil {
				m.span.SetAttributes(kind)
				m.span.SetStatus(codes.Error, a.err.Error())
			}
			break
		}
	}
	m.telemetry.duration.Record(ctx, time.Since(m.began).Seconds(), options...)
	if m.span != nil {
		m.span.End()
	}
}

// errorType returns a low-cardinality value for the error.type attribute. For an error reply it is the error code.
func errorType(err error) string {
	if reply, ok := errors.AsType[replyError](err); ok {
		if word, _, _ := strings.Cut(string(reply), " "); word != "" && word == strings.ToUpper(word) {
			return word
		}
		return "ERR"
	}
	switch {
	case errors.Is(err, context.Canceled):
		return "canceled"
	case errors.Is(err, context.DeadlineExceeded):
		return "timeout"
	}
	return "connection"
}

// Origins of a value in metrics, in addition to the CACHE.FETCH states fresh, stale and absent.
const (
	fromNear     = "near"    // the near cache
	fromLoader   = "built"   // the caller's own loader
	fromAnother  = "waited"  // a loader that another caller started
	fromUnleased = "without" // a loader that ran without a lease, usually because the server was unreachable
)

// originAttributes holds the metric attributes of one cache for each origin of a value.
type originAttributes map[string][]metric.AddOption

func newOriginAttributes(prefix string) originAttributes {
	all := originAttributes{}
	for _, from := range []string{fromNear, fromLoader, fromAnother, fromUnleased, "fresh", "stale", "absent", "missing"} {
		all[from] = []metric.AddOption{metric.WithAttributeSet(attribute.NewSet(
			attribute.String("larder.cache.prefix", prefix), attribute.String("larder.cache.from", from)))}
	}
	return all
}

// countOrigin counts a returned value under its origin.
func (c *Cache[T]) countOrigin(ctx context.Context, from string) {
	c.db.telemetry.values.Add(ctx, 1, c.origins[from]...)
}
