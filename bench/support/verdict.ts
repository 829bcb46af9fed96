/** Turns a measurement into a verdict. A figure that is out of bounds makes the program exit with 1. */

function judge(what: string, value: number | undefined, bound: string, isGood: boolean): void {
  console.log(`${isGood ? 'ok' : 'FAILED'}: ${what} is ${value}, and must be ${bound}`);
  if (!isGood) process.exitCode = 1;
}

export const requireAtMost = (what: string, value: number | undefined, most: number): void =>
  judge(what, value, `at most ${most}`, value !== undefined && value <= most);

export const requireAtLeast = (what: string, value: number | undefined, least: number): void =>
  judge(what, value, `at least ${least}`, value !== undefined && value >= least);
