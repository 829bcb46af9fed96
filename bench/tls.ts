/**
 * What TLS costs: this build with it and without it, in interleaved windows of the same run.
 * `make bench NAME=tls`, or by hand: node dist/bench/tls.js [--loads
 * submit,arrays] [--rounds 12] [--warm 4] [--seconds 3]
 */
import { parseArgs } from 'node:util';
import { packageRoot } from '../test/package-root.js';
import { QuorateProcesses } from './support/quorate.js';
import { compare } from './support/sides.js';

const { values } = parseArgs({
  options: {
    loads: { type: 'string', default: 'submit,arrays,lifecycle,single' },
    rounds: { type: 'string', default: '12' },
    warm: { type: 'string', default: '4' },
    seconds: { type: 'string', default: '3' },
  },
});
const rounds = {
  rounds: Number(values.rounds),
  warm: Number(values.warm),
  seconds: Number(values.seconds),
};
const root = packageRoot();
for (const load of values.loads.split(',')) {
  const secure = {
    name: 'with TLS',
    root,
    start: () => QuorateProcesses.start({ managers: 3, tls: true }),
  };
  const plain = { name: 'without', root, start: () => QuorateProcesses.start({ managers: 3 }) };
  await compare([secure, plain], { load, ...rounds });
}
