package main

import (
	"fmt"
	"os"
	"path/filepath"
)

// writePlot draws a run's latency, keys and disk use over time.
func (s *steadySession) writePlot(t traffic, r *recording, samples []serverSample) error {
	perSecond := func(label string, value func(*recordedSecond) float64) plotSeries {
		series := plotSeries{label: label}
		for i, second := range r.seconds[:min(len(r.seconds), int(r.elapsed.Seconds()))] {
			series.points = append(series.points, [2]float64{float64(i) + 0.5, value(second)})
		}
		return series
	}
	sampled := func(label string, value func(serverSample) float64) plotSeries {
		series := plotSeries{label: label}
		for _, sample := range samples {
			series.points = append(series.points, [2]float64{min(max(sample.at.Sub(r.began), 0), r.elapsed).Seconds(), value(sample)})
		}
		return series
	}
	percentile := func(label string, percent float64) plotSeries {
		return perSecond(label, func(second *recordedSecond) float64 { return second.latencies.percentile(percent) })
	}
	first := plotPanel{"latency, ms", true, []plotSeries{percentile("p50", 50), percentile("p99", 99), percentile("maximum", 100)}}
	if s.overload {
		first = plotPanel{"requests per second", false, []plotSeries{perSecond("answered", func(second *recordedSecond) float64 { return float64(second.replies) })}}
	}
	keys := plotPanel{"keys", false, []plotSeries{sampled("stored", func(x serverSample) float64 { return x.keys })}}
	if churn, ok := t.(*churnTraffic); ok {
		keys.series = append(keys.series, sampled("live", func(x serverSample) float64 { return float64(churn.liveKeys(x.at)) }))
	}
	disk := plotPanel{"disk use, MiB", false, []plotSeries{sampled("data and log", func(x serverSample) float64 { return x.diskBytes / (1 << 20) })}}
	if s.evicts {
		disk.series = append(disk.series, sampled("maxdisk", func(serverSample) float64 { return float64(s.dataBytes() >> 20) }))
	}
	if err := os.MkdirAll(s.options.plots, 0o755); err != nil {
		return err
	}
	path := filepath.Join(s.options.plots, fmt.Sprintf("%s-%s-%d.svg", s.name, s.serverName, s.round))
	fmt.Fprintln(os.Stderr, "plot:", path)
	var ticks []plotTick
	seconds := r.elapsed.Seconds()
	for second, step := 0.0, tickStep(max(seconds, 8)/8); second <= seconds; second += step {
		ticks = append(ticks, plotTick{second, fmt.Sprint(second, " s")})
	}
	return os.WriteFile(path, drawPlot(s.serverName+": "+s.title, 0, seconds, ticks, []plotPanel{first, keys, disk}), 0o644)
}
