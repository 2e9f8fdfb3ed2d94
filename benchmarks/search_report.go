package main

import (
	"fmt"
	"io"
	"os"
	"slices"
)

// searchReport has the results of the search benchmark, with the samples of all rounds.
type searchReport struct {
	Setup  string         `json:"setup"`
	Tables []*searchTable `json:"tables"`
}

// searchTable has the results for one index.
type searchTable struct {
	Title string       `json:"title"`
	Rows  []*searchRow `json:"rows"`
}

type searchRow struct {
	Name string `json:"name"`
	target
	Samples []float64 `json:"samples"`

	isRecall bool // has one sample, which is printed with four decimals
}

func (r *searchReport) addTable(title string) *searchTable {
	table := &searchTable{Title: title}
	r.Tables = append(r.Tables, table)
	fmt.Fprintln(os.Stderr, title)
	return table
}

// add appends a sample to the named row, which it creates if necessary.
func (t *searchTable) add(name string, sample float64, goal target) {
	i := slices.IndexFunc(t.Rows, func(row *searchRow) bool { return row.Name == name })
	if i < 0 {
		i = len(t.Rows)
		t.Rows = append(t.Rows, &searchRow{Name: name, target: goal})
	}
	t.Rows[i].Samples = append(t.Rows[i].Samples, sample)
	fmt.Fprintf(os.Stderr, "%s: %s\n", name, number(sample))
}

func (t *searchTable) addRecall(name string, recall float64, goal target) {
	row := &searchRow{Name: fmt.Sprintf("%s: recall@%d", name, neighborCount), target: goal, Samples: []float64{recall}, isRecall: true}
	t.Rows = append(t.Rows, row)
	fmt.Fprintf(os.Stderr, "%s: %s\n", row.Name, row.result())
}

func (row *searchRow) result() string {
	if row.isRecall {
		return fmt.Sprintf("%.4f", row.Samples[0])
	}
	return medianAndRange(row.Samples)
}

func (r *searchReport) print(out io.Writer) {
	fmt.Fprintln(out, r.Setup)
	for _, table := range r.Tables {
		printHeader(out, []string{table.Title, "result", "target", ""})
		for _, row := range table.Rows {
			bound, met := "", ""
			switch {
			case row.AtMost != 0:
				bound, met = "at most "+number(row.AtMost), verdict(median(row.Samples) <= row.AtMost)
			case row.AtLeast != 0:
				bound, met = "at least "+number(row.AtLeast), verdict(median(row.Samples) >= row.AtLeast)
			}
			fmt.Fprintf(out, "| %s | %s | %s | %s |\n", row.Name, row.result(), bound, met)
		}
	}
}
