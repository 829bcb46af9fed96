/** The loads of the benchmark step-bytes, with the words that its table uses for them. */
export const LOADS = {
  rounds: '300 rounds of a step of 1 KiB and a sleep',
  smallRounds: '300 rounds of a step of 8 bytes and a sleep',
  early: 'steps 1 to 100 of a task, 1 KiB each',
  late: 'steps 801 to 900 of that task',
  beside: '10 checkpoints of 2 bytes, beside 30 tasks with 500 KiB each',
} as const;
export type Load = keyof typeof LOADS;
