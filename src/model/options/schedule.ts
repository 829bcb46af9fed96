/**
 * The options of a schedule itself. The tasks of a schedule have the options in task.ts, except for
 * the options that are points in time.
 */
import { lacking, option } from './option.ts';
import { REQUEST_ROWS } from './task.ts';
import { duration, oneOf, text, time } from './types.ts';

export const SCHEDULE_ROWS = {
  cron: option(text({ maxLength: 256 }), {
    default: null,
    description:
      "A cron pattern with the minute, hour, day of the month, month and day of the week. '30 2 * * 1-5' means 2:30 from Monday to Friday. You can also use @daily, or six fields that begin with the seconds",
    placeholder: 'pattern',
  }),
  timeZone: option(text({ maxLength: 64 }), {
    default: 'UTC',
    description: 'The time zone of the cron pattern, such as Europe/Berlin',
  }),
  every: option(duration({ min: '1s', max: '36500d' }), {
    default: null,
    description: 'Runs the schedule at this fixed interval',
  }),
  at: option(time, { default: null, description: 'Runs the schedule only once, at this time' }),
  startWithin: option(duration({ min: '1s', max: '365d' }), {
    default: null,
    description: 'A run expires if it has not started this long after its due time',
  }),
  overlap: option(oneOf('allow', 'skip', 'replace'), {
    default: 'allow',
    description:
      'What happens if a run comes due while the previous task is unfinished: allow runs both tasks, skip leaves out the new task, and replace cancels the previous task first',
    placeholder: 'what',
  }),
  catchUp: option(oneOf('latest', 'all'), {
    default: 'latest',
    description: 'Which missed due times are run afterwards: only the latest, or all of them',
    placeholder: 'which',
  }),
};

export const SCHEDULED_TASK_ROWS = lacking(REQUEST_ROWS, 'time');
