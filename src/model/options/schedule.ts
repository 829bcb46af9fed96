/** The options of a schedule itself. Its tasks have those of task.ts, except for points in time. */
import { lacking, option } from './option.js';
import { REQUEST_ROWS } from './task.js';
import { duration, oneOf, text, time } from './types.js';

export const SCHEDULE_ROWS = {
  cron: option(text({ maxLength: 256 }), {
    default: null,
    description:
      "Minute, hour, day of the month, month and day of the week: '30 2 * * 1-5' is half past two, Monday to Friday. Also @daily, or six fields with the second first",
    placeholder: 'pattern',
  }),
  timeZone: option(text({ maxLength: 64 }), {
    default: 'UTC',
    description: 'The time zone of the cron pattern, such as Europe/Berlin',
  }),
  every: option(duration({ min: '1s', max: '36500d' }), {
    default: null,
    description: 'The interval between due times',
  }),
  at: option(time, { default: null, description: 'The only due time' }),
  startWithin: option(duration({ min: '1s', max: '365d' }), {
    default: null,
    description: 'A run expires if it has not started this long after its due time',
  }),
  overlap: option(oneOf('allow', 'skip', 'replace'), {
    default: 'allow',
    description:
      'What happens at a due time while the previous task is not finished: allow both, skip the new one, or replace the previous one, which is cancelled first',
    placeholder: 'what',
  }),
  catchUp: option(oneOf('latest', 'all'), {
    default: 'latest',
    description: 'Which missed due times are caught up: the latest, or all',
    placeholder: 'which',
  }),
};

export const SCHEDULED_TASK_ROWS = lacking(REQUEST_ROWS, 'time');
