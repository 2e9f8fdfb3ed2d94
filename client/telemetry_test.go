package client

import (
	"context"
	"errors"
	"sync"
	"testing"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/metric/noop"
)

// recorder is a meter provider that counts measurements by their attributes.
type recorder struct {
	noop.MeterProvider
	mu   sync.Mutex
	seen map[string]int
}

type recordingMeter struct {
	noop.Meter
	*recorder
}

type recordingCounter struct {
	noop.Int64Counter
	*recorder
}

type recordingHistogram struct {
	noop.Float64Histogram
	*recorder
}

func (p *recorder) Meter(string, ...metric.MeterOption) metric.Meter {
	return recordingMeter{recorder: p}
}

func (m recordingMeter) Int64Counter(string, ...metric.Int64CounterOption) (metric.Int64Counter, error) {
	return recordingCounter{recorder: m.recorder}, nil
}

func (m recordingMeter) Float64Histogram(string, ...metric.Float64HistogramOption) (metric.Float64Histogram, error) {
	return recordingHistogram{recorder: m.recorder}, nil
}

func (c recordingCounter) Add(_ context.Context, n int64, options ...metric.AddOption) {
	set := metric.NewAddConfig(options).Attributes()
	c.record(set, "larder.cache.prefix", "larder.cache.from", int(n))
}

func (h recordingHistogram) Record(_ context.Context, _ float64, options ...metric.RecordOption) {
	set := metric.NewRecordConfig(options).Attributes()
	h.record(set, "db.operation.name", "error.type", 1)
}

func (p *recorder) record(set attribute.Set, first, second attribute.Key, n int) {
	a, _ := set.Value(first)
	b, _ := set.Value(second)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.seen[a.AsString()+" "+b.AsString()] += n
}

func (p *recorder) count(name string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.seen[name]
}

func TestMetrics(t *testing.T) {
	provider := &recorder{seen: map[string]int{}}
	before := otel.GetMeterProvider()
	otel.SetMeterProvider(provider)
	s := sharedServer(t, 0)
	db := connect(t, s)
	otel.SetMeterProvider(before)

	prefix := t.Name() + ":"
	cache := NewCache[string](db, prefix, Keep{})
	equal(t, "v")(cache.Get(t.Context(), "k", constLoader("v")))
	eventually(t, "the value is stored", func() bool {
		_, building := cache.builds.Load(prefix + "k") // a Get that joins the build sends nothing
		return !building && s.ask(t, "EXISTS", prefix+"k") == int64(1)
	})
	equal(t, "v")(cache.Get(t.Context(), "k", failLoader[string](t)))
	if _, err := cache.GetMany(t.Context(), []string{"k", "l"}, upperLoader); err != nil {
		t.Error(err)
	}
	s.ask(t, "RPUSH", prefix+"list", "x")
	equal(t, "v")(cache.Get(t.Context(), "list", constLoader("v")))
	for name, want := range map[string]int{
		prefix + " built": 2, prefix + " fresh": 2, prefix + " without": 1,
		"CACHE.FETCH ": 2, "PIPELINE CACHE.FETCH ": 1, "CACHE.FETCH WRONGTYPE": 1,
	} {
		if got := provider.count(name); got != want {
			t.Errorf("%q was recorded %d times, want %d", name, got, want)
		}
	}
}

func TestErrorTypeAttribute(t *testing.T) {
	for want, err := range map[string]error{
		"MISCONF":    newReplyError("MISCONF the disk is full"),
		"ERR":        newReplyError("ERR syntax error"),
		"canceled":   context.Canceled,
		"timeout":    context.DeadlineExceeded,
		"connection": errors.New("broken pipe"),
	} {
		if got := errorType(err); got != want {
			t.Errorf("errorType(%v) = %q, want %q", err, got, want)
		}
	}
}
