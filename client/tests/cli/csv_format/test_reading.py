"""Which rows `counter import` finds in a file, however people and programs have saved it."""

import io
import itertools
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from counter_client import Row
from counter_client.cli.csv_format.cells import parse_count
from counter_client.cli.csv_format.reading import read_lines, read_table
from counter_client.cli.failures import Stop

ROWS = [Row("home@1d", "2026-12-03", 1200), Row("café@1d", "2026-12-04", 35)]


def read(text):
    file = io.StringIO(text, newline=None) if isinstance(text, str) else text
    return read_table(read_lines(file)).take_rows()


def table(header="name,start,count", line="{name},{start},{count}"):
    """Return ROWS as CSV."""
    lines = [line.format(name=name, start=start, count=count) for name, start, count in ROWS]
    return "".join(f"{each}\n" for each in [header, *lines] if each)


def refuse(text):
    """Return the error for a file, which must be refused."""
    with pytest.raises(Stop) as caught:
        read(text)
    return str(caught.value)


FORMS = {
    "no header": table(""),
    "carriage returns": table().replace("\n", "\r\n"),
    "Excel's sep line": "sep=;\n" + table().replace(",", ";"),
    "Excel's sep line without a header": "sep=|\n" + table("").replace(",", "|"),
    "spaces": table(" Name , START , Count ", "  {name} , {start} , {count} "),
    "quotes": table('"name","start","count"', '"{name}", "{start}", "{count}"'),
    "title": 'Views by day,,\n"Exported on 5 January, 2027",,\n,,\n\n' + table(),
    "title with another separator": "Views, by day\n" + table().replace(",", ";"),
    "empty rows": "\n,,\n" + table("") + "   \n,,\n",
    "trailing separators": table("name,start,count,", "{name},{start},{count},"),
    "trailing separators in rows": table(line="{name},{start},{count},,"),
    "other order": table("count,name,start", "{count},{name},{start}"),
    "other columns": table(",name,note,start,count", '0,{name},"a,\nb",{start},{count}'),
    "missing last column": table("name,start,count,note"),
    "exact column": table("", "{name},{start},{count},true"),
    "concatenated": "name,count\n\ufeff" + table("count,start,name", "{count},{start},{name}"),
    "concatenated without headers": table("").replace("\nc", "\n\ufeffc"),
    "note with lines first": table("note,name,start,count", '"a\nb",{name},{start},{count}'),
    "midnight without a zone": table(line="{name},{start} 00:00:00,{count}"),
    "midnight without seconds": table(line="{name},{start} 0:00,{count}"),
    "psql": table(line="{name},{start} 00:00:00+00,{count}.00"),
    "Polars": table(line="{name},{start}T00:00:00.000000+0000,{count}.0"),
    "named UTC": table(line="{name},{start} 00:00:00 UTC,{count}"),
    "slashes": table().replace("-", "/"),
    "no leading zeros": table().replace("-0", "-"),
    "other width": table().replace("@1d", "@24h"),
    "split count": table().replace(",35", ",30") + "café@1d,2026/12/04,5\n",
}


@pytest.mark.quick
@pytest.mark.parametrize("form", FORMS)
def test_each_form_has_the_rows_of_a_clean_file(form):
    assert read(FORMS[form]) == ROWS


@pytest.mark.parametrize("header", ["", "name,start,count"])
@pytest.mark.parametrize("separator", ";\t|")
def test_each_separator_is_found(header, separator):
    assert read(table(header).replace(",", separator)) == ROWS


@pytest.mark.parametrize(
    "line, name",
    [
        ("a;b|c,5", "a;b|c"),
        ('"a;1",5', "a;1"),
        ("name,count\na;1,5", "a;1"),
        ("api|200,5", "api|200"),
        ('name,count,note\n"a ",5,"b\nc"', "a "),
        ('"\'=a ""b"" ",5', '=a "b" '),
        ('name,address,count\na,"12 Main St\nSpringfield, IL",5', "a"),
        ('name,address,count\na,"12 Main St, Apt 4\nSpringfield, IL",5', "a"),
        ('name,count,note\na,5,"Hello,\nAnn, Bob"', "a"),
        ("name;count;x,5", "name;count;x"),
        ('name,count,note\na,5,"shipped to\nBerlin,10115\nGermany"', "a"),
        ('name,address,count\na,"Main St, Apt 4, Floor 2\nSpringfield, IL",5', "a"),
        ('name,count,note,id\na,5,"thanks\n",17', "a"),
        ('id,name,address,count\n7,a,"12 Main St\nSpringfield, IL, USA",5', "a"),
        ('name,count,note,id\na,5,"thanks,\nAnn",17', "a"),
        ('note,name,count\n"Paid Tuesday, January 5, 2027, by card\nthanks",a,5', "a"),
        ("sep=,5", "sep="),
        ("a,b;5", "a,b"),
        ("a,b||5", "a,b"),
        (" a,5", "a"),
        ('" a",5', " a"),
        ('"a ",5', "a "),
        ('"\ufeffa",5', "\ufeffa"),
        ("Total,5", "Total"),
        ("name,start,count\na,5", "a"),
    ],
)
def test_a_name_keeps_its_characters(line, name):
    assert read(f"{line}\n") == [Row(name, None, 5)]


@pytest.mark.parametrize(
    "cell", ["1200", "+1200", "1200.0", "1200,00", "1200.000", "1.200E+03", "1.2000000e3"]
)
def test_a_count_has_many_spellings(cell):
    assert parse_count(cell) == 1200


@pytest.mark.parametrize(
    "start",
    [
        "2026-12-03T10:00:00Z",
        "2026-12-03 11:00:00+01",
        "2026/12/03 05:00 -0500",
        "2026-12-03T15:30:00.25+05:30",
        "1796292000",
        "1796292000.0",
    ],
)
def test_an_instant_has_many_spellings(start):
    assert read(f"a@1h,{start},1\n") == [Row("a@1h", "2026-12-03T10:00:00Z", 1)]


@pytest.mark.parametrize("time", ["T00:00:00.001Z", " 01:00:00+03:00", "T01:00:00Z"])
def test_another_time_of_day_makes_midnights_instants(time):
    rows = read(f"a@1d,2026-03-04 00:00:00+00:00,1\na@1d,2026-03-06{time},1\n")
    assert rows[0].at == "2026-03-04T00:00:00Z"


@pytest.mark.quick
@pytest.mark.parametrize(
    "text, line, cause",
    [
        ('a,"1,200"', 1, "thousands separator"),
        ("a;1\nb;4.000", 2, "thousands separator"),
        ("a,1 200", 1, "thousands separator"),
        ("a,1,200", 1, "1,200 must be written as 1200"),
        ("a@1d,2026-12-03,1,200", 1, "1,200 must be written as 1200"),
        ("name,count\na,1,200", 2, "the row has 3 values, but the header has 2"),
        ("name,count,\na,1,200", 2, "the row has 3 values, but the header has 2"),
        ("name,count,note\na,1,200,", 2, "the row has 4 values, but the header has 3"),
        ("name,note,count\na,1", 2, "only 2 of the 3 columns"),
        ("a,1.2E+03", 1, "may have been rounded"),
        ("a,1.5", 1, "must be an integer, not '1.5'"),
        ("a,1.5e0", 1, "must be an integer"),
        ("a,1\nb,NaN", 2, "must be an integer"),
        ("name,count\na,", 2, "the count is empty"),
        ("a@1d,03/12/2026,1", 1, "the day or the month first"),
        ("a@1d,3.12.26 00:00,1", 1, "the day or the month first"),
        ("a@1d,2026-12-03 10:00:00,1", 1, "has no time zone"),
        ("a@1d,2026-12-03T00:00:00.5,1", 1, "has no time zone"),
        ("a,2026-12-03,1", 1, "append one such as @1d"),
        ("a@1d,1", 1, "needs a start"),
        ("name,day,count\na@1d,2026-12-03,1", 2, "call those columns start and count"),
        ("page,day,views\na@1d,2026-12-03,1", 1, "neither a row nor a known header"),
        ("name,count,Count\na,1,2", 1, "several columns called count"),
        ("a,1\nname,count\nb,2", 1, "looks like data"),
        ("Title\n5;a\ncount,name\n2,b", 2, "looks like data"),
        ("a@1d,2026-12-03,\nname,start,count", 1, "looks like data"),
        (table() + "Total,,1235\n,,", 4, "is a total"),
        ('"name","count"\n"a",1\n"b",2\n"Grand Total",3', 4, "is a total"),
        ("name,start,count\nTotal,,3\nb,,2\na,,1", 2, "is a total"),
        ('name,start,count\na,,1\nb,,2\n"Grand Total",,3', 4, "is a total"),
        ("name,count\na,1\nb,2\nAll,3", 4, "is a total"),
        ("a,1\nb,2\nSum:,3", 3, "is a total"),
        ("a,1\nb,2\nSubtotal,3", 3, "is a total"),
        ("a,1\nb,2\nSub-total east,3\nc,9", 3, "is a total"),
        ("east,1\neast,2\neast Total,3\nwest,4", 3, "is a total"),
        ("east,1\neast Total,1\nwest,4\nwest Total,4\nGrand Total,5", 5, "is a total"),
        ("name\tcount\nNULL\t12\neast\t3\nwest\t9", 2, "is a total"),
        ("east\t3\nwest\t9\n\\N\t12", 3, "is a total"),
        ("name,start,count\neast,,3\nwest,,9\nNULL,,12", 4, "is a total"),
        ("hours/bob;7,50", 1, "add a header that shows which: name,count or name;count"),
        ("orders;1\u00a0200,00\nrefunds;-15,5", 1, "may be separated by commas or by ';'"),
        ("orders;1'200,5", 1, "may be separated by commas or by ';'"),
        ('name|count|note\norders |5|see "Q4"', 2, "'orders ' ends in a space"),
        ('name,count,note\norders ,5,"all orders "', 2, "'orders ' ends in a space"),
        ('name|note|count\na|"Title|1\nb|Vinyl 12"|2', 3, "a quote on an earlier line"),
        ('note|name|count\n"Title|a|1\nVinyl 12"|b|2', 3, "a quote on an earlier line"),
        ("a,1\nb,2\nTotal,3\nc,4\nd,5\nTotal,9", 3, "is a total"),
        ("orders;1200,00\nusers;35,00", 1, "may be separated by commas or by ';'"),
        ("orders|1,200", 1, "may be separated by commas or by '|'"),
        ('name|count|note\na|1|"Title\nb|2|x\nc|3|Vinyl 12"', 4, "a quote on an earlier line"),
        ("name | count\norders | 5", 2, "'orders ' ends in a space"),
        ('name,count,note\na,1,"Hi, he said\nb,2,screen 15"', 3, "a quote on an earlier line"),
        ('name,note,count\na,"Hi, he said,1\nb,screen 15",2', 3, "a quote on an earlier line"),
        ("a,1\nNULL,2\nb,3\nTotal east,6\nc,4", 4, "is a total"),
        ('name,note,count,city\na,"x,5,Paris, France\nb,15",7,Rome', 3, "a quote on an earlier"),
        ('name,count,note\n"a, inc","5","x\nb,7,15"', 3, "a quote on an earlier line"),
        ('name,note,count\na,"x\ny,5\nc,x,100\nb,15",7', 5, "a quote on an earlier line"),
        (f'name,note,count\na,"{"w, " * 200}end,1\nb,15",2', 3, "a quote on an earlier line"),
        ('name|note|count\na|"Great\nbuy again|5\nb|monitor 15"|7', 4, "a quote on an earlier"),
        ('name|note|count\na|"Great|5\nb|monitor\nof 15"|7', 4, "a quote on an earlier line"),
        ('name,count,note\na,5,"Great\nb,7,cable, 15"', 3, "a quote on an earlier line"),
        ('note|name|count\n"Great\nagain|a|5\nmonitor 15"|b|7', 4, "a quote on an earlier line"),
        ('name,x,y,count\na,"1\n2","Great,5\nb,,15",7', 4, "a quote on an earlier line"),
        ("name,count\neast,5\nwest,7\nAll regions,12", 4, "is a total"),
        ("name,start,count\nEast,,5\nNorth,,7\nSum of sales,,12", 4, "is a total"),
        ("name,start,count\neast,,2\neast,,3\neast Total,,5\nwest,,1", 4, "is a total"),
        ("name,start,count\nA,,2\nB,,3\nB Total,,5\nTotal,,9", 4, "is a total"),
        ("orders,1_000\nname,count\na,1", 1, "looks like data"),
        ("a,1\nb;2", 2, "expected NAME,COUNT"),
        ('a,1\n"b,2', 2, "unexpected end of data"),
    ],
)
def test_what_is_unclear_is_refused_with_its_line_and_cause(text, line, cause):
    problem = refuse(f"{text}\n")
    assert problem.startswith(f"line {line}: ") and cause in problem


@pytest.mark.parametrize(
    "lines",
    [
        ["a,1", "b,2", "Total,4"],
        ["a,1", "Total,1", "b,2"],
        ["a,1", "Total,1"],
        ["all,0", "errors,0", "ok,0"],
        ["all:errors,1", "all:other,1", "all:requests,2"],
        ["About,1", "Account,2", "All products,3", "Cart,9"],
        ["sum of parts,3", "a,1", "b,2"],
        ["a,1", "All Saints,1", "b,2", "c,3", "All Stars,6"],
        ["chrome,1", "firefox,1", "null,2"],
    ],
)
def test_any_other_label_is_a_counter(lines):
    assert len(read("\n".join(lines))) == len(lines)


def test_a_vague_label_that_is_repeated_is_a_counter():
    assert read("All Saints,1\nBlur,1\nAll Saints,2\n")[0] == Row("All Saints", None, 3)


@pytest.mark.parametrize("label", ["NULL", "subtotal", "orders total", '"Total"', '"Sum of x"'])
def test_an_export_has_no_totals(label):
    assert len(read(f"name,start,count\nA,,1\nB,,2\n{label},,3\n")) == 3


@pytest.mark.parametrize(
    "first, rest, cause",
    [
        ("a" * 131_073, "a" * 131_073, "the row is longer than 131,072 characters"),
        ('"\n', '","\n', "the row is longer than 131,072 characters"),
        ("a,1\n", "a,1\n", "a file may have 100,000 lines"),
        ("\n", "\n", "a file may have 100,000 lines"),
    ],
    ids=["line", "row", "rows", "empty rows"],
)
def test_endless_input_is_refused(monkeypatch, first, rest, cause):
    monkeypatch.setattr("counter_client.cli.csv_format.reading.MAX_LINES", 100_000)
    pieces = itertools.chain([first], itertools.repeat(rest))
    assert cause in refuse(SimpleNamespace(readline=lambda _limit: next(pieces)))


@pytest.mark.parametrize("template", ["{},1", "a,{}", "a,{},1", "{}", "{},1\nname,count"])
def test_an_error_quotes_a_short_escaped_excerpt(template):
    problem = refuse(template.format("\x1b[2J" * 20_000) + "\n")
    assert problem.isprintable() and len(problem) < 500


def test_a_file_that_exhausts_the_memory_gets_a_short_refusal(load, monkeypatch):
    monkeypatch.setattr(
        "counter_client.cli.csv_format.reading.Table.take_rows", Mock(side_effect=MemoryError)
    )
    status, _, errors = load("a,1")
    assert (status, "does not fit in this machine's memory" in errors) == (1, True)
