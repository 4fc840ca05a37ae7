"""`counter diff`, which prints the rows that turn the counts of one CSV file into another's.

Adding those rows corrects an import. Unlike `import --set`, that keeps whatever else has been
counted in the same windows, before or during the correction.

The command asks no node, so it knows neither the time zone nor where windows begin. It compares the
rows by their names and times, as `import` would send them.

    command.py   The options, and the order of the steps.
    matching.py  Decides which rows of the two files correspond.
    overlaps.py  Finds a row that may be meant to replace rows that are kept.
"""
