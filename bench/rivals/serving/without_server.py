"""For each line of its input, prints the mean milliseconds of a prediction for the row that is given as JSON."""

import json
import sys
import timeit

import numpy as np
import served

model = served.load()
rows = np.array([json.loads(sys.argv[1])])
timer = timeit.Timer(lambda: model(rows))
number, _ = timer.autorange()
for _ in sys.stdin:
    print(timer.timeit(number) / number * 1000, flush=True)
