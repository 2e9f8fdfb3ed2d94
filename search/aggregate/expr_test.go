package aggregate

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/search/budget"
)

// Saturday, 2020-02-29 13:05:09 UTC.
const leapDay = 1582981509

var exprRow = newRow("n", 6, "digits", "42", "s", "Hello", "none", nil, "a.b", 1, "größe", 2, "t", leapDay, "place", "13.361389,38.115556")

// evaluate returns the printed value of an expression for exprRow, or its error.
func evaluate(text string) string {
	plan, err := Parse([][]byte{[]byte("APPLY"), []byte(text), []byte("AS"), []byte("x")}, nil)
	if err == nil {
		err = plan.Bind(map[string][]byte{"p": []byte("2"), "word": []byte("Hello")})
	}
	if err != nil {
		return "error: " + err.Error()
	}
	rows, err := collect(plan.Run(sourceOf(exprRow), &budget.Budget{}))
	return strings.TrimPrefix(formatRows(rows, err, "x"), "x=")
}

var exprCases = [][2]string{
	// Literals and names.
	{"1.5e2 + .5", "150.5"}, {"1e-05", "1e-05"}, {"1e999", "inf"}, {"-inf", "-inf"}, {"+INF", "inf"}, {"NULL", "null"},
	{`'it\'s'`, "it's"}, {`"a\\b\d"`, `a\b\d`}, {`''`, ""}, {`@a\.b + @größe`, "3"},
	{"$p * @n", "12"}, {"@s == $word", "1"}, {"$q", "error: No such parameter `q`"},

	// Precedence.
	{"1 + 2 * 3", "7"}, {"(1 + 2) * 3", "9"}, {"2*3^2", "18"}, {"2^3^2", "512"}, {"-2^2", "4"}, {"2^-1", "0.5"},
	{"10-3-2", "5"}, {"@n -1", "5"}, {"-@n * 2", "-12"}, {"12 / 2 * 3", "18"}, {"1 + 7 % 4", "4"}, {"2 * 3 + 4 * 5 == 26", "1"},
	{"1 || 0 && 0", "1"}, {"0 && 0 || 1", "1"}, {"!1 == 2", "1"}, {"!0 && 0", "0"}, {"!!@s", "1"}, {"1 < 2 && 2 < 3", "1"},

	// Conversions and missing properties.
	{"1/0", "inf"}, {"0/0", "nan"}, {"1 % 0", "nan"}, {"5.5 % 2", "1.5"}, {"@digits + 1", "43"},
	{"@s + 1", "error: Could not convert value to a number"}, {"NULL + 1", "error: Could not convert value to a number"},
	{"@digits == 42", "1"}, {"@digits > 5", "1"}, {"@digits > '5'", "0"}, {"@s == 1", "0"}, {"@s != 1", "1"},
	{"1 < @s", "error: Error converting string 'Hello' to number"}, {"@n >= 6 && @n <= 6", "1"},
	{"@none == NULL", "1"}, {"0 == NULL", "0"}, {"NULL < -inf", "1"}, {"0/0 <= 1", "0"}, {"'' || 0 || NULL", "0"},
	{"@gone", "error: Could not find the value for a parameter name, consider using EXISTS if applicable for gone"},
	{"exists(@n)", "1"}, {"exists(@gone)", "0"}, {"exists(@none)", "0"}, {"exists(@gone) && @gone > 1", "0"}, {"!exists(@gone) || @gone", "1"},
	{"case(exists(@gone), @gone, 'default')", "default"}, {"case(@n > 5, 'big', @gone)", "big"},

	// Numeric functions.
	{"log(exp(2))", "2"}, {"log2(8)", "3"}, {"ABS(-3)", "3"}, {"ceil(1.2)", "2"}, {"floor(-1.2)", "-2"}, {"sqrt('16')", "4"}, {"sqrt(@s)", "nan"},

	// String functions.
	{"upper(@s)", "HELLO"}, {"lower('ÄB')", "äb"}, {"upper(1)", "null"}, {"strlen('ä')", "2"},
	{"startswith(@s, 'He')", "1"}, {"startswith(@s, 'he')", "0"}, {"contains('aaaa', 'aa')", "3"}, {"contains(@s, '')", "6"}, {"contains(@s, 'x')", "0"},
	{"strlen(@n)", "error: Invalid type for argument 0 in function 'strlen'. Expected string"},
	{"substr(@s, 1, 3)", "ell"}, {"substr(@s, -3, 2)", "ll"}, {"substr(@s, 1, -1)", "ell"}, {"substr(@s, 9, 1)", ""}, {"substr(@s, -inf, inf)", "Hello"},
	{"substr(@s, 0/0, 1)", "error: Invalid type for argument 1 in function 'substr'. Expected number"},
	{"format('%s, %s%% %s!', @s, 1.5, NULL)", "Hello, 1.5% (null)!"}, {"format('%s-%s', upper(format('%s', 'a')), lower('B'))", "A-b"},
	{"format('%')", "error: Bad format string!"}, {"format('%s')", "error: Not enough arguments for format"},
	{"format('%d', 1)", "error: Unknown format specifier passed"},
	{"split(' a, b c ,, ,d')", "[a|b c|d]"}, {"split('-a-;b/ c', ';/', '-')", "[a|b| c]"}, {"split('')", "[]"},
	{"to_number('1e3')", "1000"}, {"to_number(@s)", "error: to_number: cannot convert string 'Hello'"}, {"strlen(to_str(12.5))", "4"},

	// Time functions.
	{"minute(@t)", "1582981500"}, {"hour(@t)", "1582981200"}, {"day(@t)", "1582934400"}, {"month(@t)", "1580515200"},
	{"dayofweek(@t)", "6"}, {"dayofmonth(@t)", "29"}, {"dayofyear(@t)", "59"}, {"monthofyear(@t)", "1"}, {"year(@t)", "2020"},
	{"year(-1)", "null"}, {"year(@s)", "null"}, {"year(inf)", "null"}, {"timefmt(0/0)", "null"}, {"timefmt(0, '')", "null"},
	{"timefmt(@t)", "2020-02-29T13:05:09Z"}, {"timefmt(-1)", "1969-12-31T23:59:59Z"}, {"timefmt(0, '%c')", "Thu Jan  1 00:00:00 1970"},
	{"timefmt(@t, '%A %B %D %r %l%P %j %s')", "Saturday February 02/29/20 01:05:09 PM  1pm 060 1582981509"},
	{"timefmt(@t, '%C %G %g %U %V %W %u %w %z %Z')", "20 2020 20 08 09 08 6 6 +0000 GMT"},
	{"timefmt(@t, '%-m|%_m|%^b|%Ey|%%|%Q|%')", "2| 2|FEB|20|%|%Q|%"},
	{"parsetime('2020-02-29T13:05:09Z', '%FT%TZ')", "1582981509"}, {"parsetime('20200229130509', '%Y%m%d%H%M%S')", "1582981509"},
	{"parsetime('sat, 29  February 20 1:05:09 pm +01:00 more', '%a, %e %b %y %r %z')", "1582981509"},
	{"parsetime('1582981509', '%s')", "1582981509"}, {"parsetime('2020 060', '%Y %j')", "1582934400"},
	{"parsetime('2020 08 6', '%Y %U %w')", "1582934400"}, {"parsetime('2020 08 6', '%Y %W %u')", "1582934400"},
	{"parsetime('2020-13-01', '%F')", "null"}, {"parsetime('2020', '%F')", "null"}, {"parsetime('1', '%')", "null"},

	// Palermo to Catania, the example of GEODIST.
	{"geodistance(@place, '15.087269,37.502669')", "166274.26"}, {"geodistance(@place, 15.087269, 37.502669)", "166274.26"},
	{"geodistance(15.087269, 37.502669, @place)", "166274.26"}, {"geodistance(13.361389, 38.115556, 15.087269, '37.502669')", "166274.26"},
	{"geodistance('1 2', '1, 2')", "0"}, {"geodistance(@s, @place)", "nan"}, {"geodistance(1, 2)", "nan"},
	{"geodistance(inf, 0, 0, 0)", "nan"}, {"geodistance(-180, 90, 180, -90)", "20020734"}, {"geodistance(0, 0, 180, 0)", "20020734"},

	// Syntax errors.
	{"", "error: Syntax error at offset 0 near ''"}, {"1 +", "error: Syntax error at offset 3 near ''"},
	{"(1", "error: Syntax error at offset 2 near ''"}, {"1 2", "error: Syntax error at offset 2 near '2'"},
	{"@n = 1", "error: Syntax error at offset 3 near '='"}, {"1 < 2 < 3", "error: Syntax error at offset 6 near '<'"},
	{"1 + \"a\r\nb", `error: Syntax error at offset 4 near '"a  b'`}, {"@", "error: Syntax error at offset 0 near '@'"},
	{"abs(1,)", "error: Syntax error at offset 6 near ')'"}, {"abs(1 2)", "error: Syntax error at offset 6 near '2'"},
	{"1 + n", "error: Syntax error at offset 4 near 'n': Unknown symbol 'n'"},
	{"f(1)", "error: Syntax error at offset 0 near 'f': Unknown function name 'f'"},
	{"abs()", "error: Syntax error at offset 0 near 'abs': Function 'abs' expects 1 arguments, but got 0"},
	{"format()", "error: Syntax error at offset 0 near 'format': Function 'format' expects at least 1 arguments, but got 0"},
	{"split()", "error: Syntax error at offset 0 near 'split': Function 'split' expects between 1 and 3 arguments, but got 0"},
	{"matched_terms()", "error: Syntax error at offset 0 near 'matched_terms': Function 'matched_terms' is not supported"},
}

func TestExpressions(t *testing.T) {
	for _, c := range exprCases {
		if got := evaluate(c[0]); got != c[1] {
			t.Errorf("%s\n got %q\nwant %q", c[0], got, c[1])
		}
	}
}

func TestExpressionLimits(t *testing.T) {
	nest := func(before, after string, n int) string {
		return strings.Repeat(before, n) + "@n" + strings.Repeat(after, n)
	}
	for name, c := range map[string][2]string{
		"deepest":           {nest("(", ")", MaxExpressionDepth-1), "6"},
		"many alternatives": {nest("(@s == 'route' && @n < 0.5) || ", "", 5000), "1"},
		"parentheses":       {nest("(", ")", MaxExpressionDepth), "128 levels deep"},
		"calls":             {nest("abs(", ")", 1000), "128 levels deep"},
		"negations":         {nest("!", "", 1000), "128 levels deep"},
		"signs":             {nest("-", "", 1000), "128 levels deep"},
		"powers":            {nest("1^", "", 1000), "128 levels deep"},
		"length":            {nest(" ", "", MaxExpressionBytes), "262144 bytes in total"},
		"time":              {"timefmt(0, '" + strings.Repeat("%c", 100) + "')", "null"},
	} {
		if got := evaluate(c[0]); !strings.HasSuffix(got, c[1]) {
			t.Errorf("%s: got %q, want the suffix %q", name, got, c[1])
		}
	}
}
