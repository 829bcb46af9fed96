/**
 * A manager loads this file with `--import`. Each SIGUSR2 then moves the manager's monotonic clock
 * ahead by a minute, so that a test need not wait half an hour for an alert. To the manager, this
 * looks as if its process had been frozen for that minute.
 */
const readRealClock = performance.now.bind(performance);
let skippedMs = 0;

performance.now = () => readRealClock() + skippedMs;
process.on('SIGUSR2', () => {
  skippedMs += 60_000;
});
