// Package bounds tests that no command needs memory in proportion to the data that it reads or writes, and that no write
// stops readers for a time in proportion to it.
//
// The cases are generated from the command table, so a new command is covered without a change here. If the generated arguments do not
// suit a command, or do not make it process its whole value, testdata/cases.txt lists better ones.
package bounds
