import { parseDocument } from '../../../src/model/util/json-numbers.ts';
import { keepInputTexts } from '../../../src/shared/input-texts.ts';
import t from '../../support/exact-tap.ts';

function keep(text: string): unknown {
  const request = parseDocument(text);
  keepInputTexts(request, text);
  return request;
}

const toTask = (input: string): string => `{"run": {"type": "handler", "input": ${input}}}`;

t.test('an input that JavaScript would change becomes a payload', async (t) => {
  for (const payload of ['{"42":"a","7":"],"}', '2.0', '[-0.0]', '{"a":1.5E3}']) {
    const [text, task] = [toTask(payload), { run: { type: 'handler', payload } }];
    t.same(keep(text), task);
    t.same(keep(`[ null, ${text},\n${text} ]`), [null, task, task]);
    t.same(keep(`{"tasks": [${text}]}`), { tasks: [task] });
    t.same(keep(`{"workflow": {"tasks": [${text}]}}`), { workflow: { tasks: [task] } });
    t.same(keep(`{"task": ${text}}`), { task });
  }

  t.same(keep('{"run": {"type": "handler"}, "array": {"inputs": [1.0, null, [ ]]}}'), {
    run: { type: 'handler' },
    array: { payloads: ['1.0', 'null', '[]'] },
  });
});

t.test('a program gets each number of an array as it was written', async (t) => {
  t.same(keep('{"run": {"type": "exec"}, "array": {"inputs": [3.10, "a", {"b": 2.0}]}}'), {
    run: { type: 'exec' },
    array: { inputs: ['3.10', 'a', '{"b":2.0}'] },
  });
});

t.test('any other request stays as it is, so that validation sees its faults', async (t) => {
  for (const text of [
    toTask('{"7": 1.5}'),
    toTask('[1.0, 1e999]'),
    toTask(`${'['.repeat(10_000)}1.0${']'.repeat(10_000)}`),
    '{"run": {"type": "handler", "input": 1.0, "payload": "2"}}',
    '{"run": {"type": "handler"}, "array": {"inputs": [1.0, 1e999]}}',
    '{"run": {"type": "exec"}, "array": {"inputs": [1.0, 1e999]}}',
    '{"run": 1.0, "task": null}',
  ]) {
    const { run, array } = keep(text) as { run: { payload?: string }; array?: object };
    t.equal(run.payload, JSON.parse(text).run.payload);
    t.same(array, JSON.parse(text).array);
  }
});
