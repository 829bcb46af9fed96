"""One point of a parameter sweep: the orbit of the logistic map for one growth rate.

quorate run --send . --each-line params.txt --collect 'out/*.csv' --output-dir results -- python3 simulate.py
"""

import csv
import os
from pathlib import Path

STEPS = 1000

# Each element of the array gets one line of params.txt.
rate = float(os.environ["QUORATE_ARRAY_INPUT"])

Path("out").mkdir(exist_ok=True)
with open("out/orbit.csv", "w", newline="") as file:
    rows = csv.writer(file)
    rows.writerow(["step", "population"])
    population = 0.5
    for step in range(STEPS):
        population = rate * population * (1 - population)
        rows.writerow([step, population])

print(f"rate {rate} ends at {population:.4f}")
