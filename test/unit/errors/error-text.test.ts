import t from '../../exact-tap.js';
import { parseErrorText, summarizeError } from '../../../src/model/error-text.js';
import { formatErrorChain } from '../../../src/worker/executors/errors.js';

t.test('frames are read in every form that V8 writes', async (t) => {
  const [{ message, frames }] = parseErrorText(
    [
      'Error: two',
      'lines',
      '    at Client.send [as post] (/srv/app/node_modules/mailer/index.js:10:3)',
      '    at async sendMail (file:///srv/app%20(old)/mail.js:4:9)',
      '    at C:\\app\\jobs.js:7:1',
      '    at new Promise (<anonymous>)',
      '    at async Promise.all (index 3)',
      '    at process.processTicksAndRejections (node:internal/process/task_queues:95:5) {',
    ].join('\n'),
  );
  t.equal(message, 'Error: two\nlines');
  t.same(
    frames.map(({ functionName, file, isUser }) => [functionName, file, isUser]),
    [
      ['Client.send [as post]', '/srv/app/node_modules/mailer/index.js', false],
      ['sendMail', 'file:///srv/app%20(old)/mail.js', true],
      ['', 'C:\\app\\jobs.js', true],
      ['new Promise', '', false],
      ['Promise.all', '', false],
      ['process.processTicksAndRejections', 'node:internal/process/task_queues', false],
    ],
  );
});

t.test('a summary is one line with the root cause, and no stack', async (t) => {
  const summarize = (error: unknown): string => summarizeError(formatErrorChain(error));
  const root = new RangeError('no\n  space');
  t.equal(summarize(root), 'RangeError: no space');
  t.equal(
    summarize(new Error('not saved', { cause: new Error('between', { cause: root }) })),
    'Error: not saved, caused by RangeError: no space',
  );
  t.equal(
    summarize(new Error(`not saved: ${root.message}`, { cause: root })),
    'Error: not saved: no space',
  );
  t.equal(summarize(new Error(`wrapped: ${root.stack}`)), 'Error: wrapped: RangeError: no space');
  t.equal(summarizeError('Error: cut\n    at run (/srv/a'), 'Error: cut');
  t.equal(summarize(new Error('x'.repeat(9000))).length, 500);
});
