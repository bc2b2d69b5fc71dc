"""Prints the mean milliseconds of a prediction for the row that is given as JSON, as the rivals call the model."""

import json
import sys
import timeit

import numpy as np
import served

model = served.load()
rows = np.array([json.loads(sys.argv[1])])
timer = timeit.Timer(lambda: model(rows))
number, _ = timer.autorange()
print(timer.timeit(10 * number) / (10 * number) * 1000)
