// Package aggregate parses and runs the pipeline of FT.AGGREGATE over rows that the caller supplies. It knows neither
// indexes nor the protocol.
//
// [Parse] returns a [Plan]. The caller loads the properties that the plan names, and pulls the results from the
// [Pipeline] that [Plan.Run] returns. APPLY, FILTER and LIMIT hold one row at a time. GROUPBY and SORTBY read all their
// input before they return a row, and charge their memory to the query's budget.
//
// These rules follow Redis, and are not obvious from its documentation:
//
//   - A SORTBY and a LIMIT with no GROUPBY between them form one step, at the position of the first. The step sorts
//     before it limits. A later LIMIT or MAX replaces an earlier one.
//   - A SORTBY with neither MAX nor LIMIT returns 10 rows.
//   - A row that lacks a sort key comes last in both directions. GROUPBY treats a missing key as null, and reducers
//     skip missing values. An expression that reads a missing property fails the query, except in exists().
//   - A string counts as a number in arithmetic, in reducers, and in a comparison with a number. Two strings always
//     compare as bytes.
package aggregate
