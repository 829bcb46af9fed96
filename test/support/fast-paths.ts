/** How to switch off a fast path. bench/without.ts builds a copy with these replacements. */

/** Each text that is replaced occurs exactly once in the file. */
type Switch = readonly [file: string, replacements: Readonly<Record<string, string>>];

export const FAST_PATHS: Readonly<Record<string, Switch>> = {
  'shared-reads': [
    'src/client/tasks/read.ts',
    { 'MIN_SHARED_READS = 3': 'MIN_SHARED_READS = 1e9' },
  ],
  'submit-batcher': [
    'src/client/tasks/submit-batcher.ts',
    {
      'BATCHING_THRESHOLD = 4': 'BATCHING_THRESHOLD = 64',
      'MAX_BATCH_TASKS = 1000': 'MAX_BATCH_TASKS = 1',
    },
  ],
  'python-batcher': [
    'python/quorate/client/_submit_batcher.py',
    { 'len(batch) < MAX_TASKS_PER_REQUEST': 'len(batch) < 1' },
  ],
  'read-ahead': ['python/quorate/client/_read_ahead.py', { 'self._open_window(next_id)': 'pass' }],
  'finished-search': [
    'src/cluster/queries/tasks/finished-search.ts',
    {
      'return this.#fields.length > 0 || this.#text !== null;': 'return false;',
      'this.#hashes = listHashes(filter);': 'this.#hashes = [];',
    },
  ],
  'submitted-pack': [
    'src/cluster/codec/submitted-pack.ts',
    { 'tasks.length === 0 || !tasks.every(fitsShortForm)': 'tasks.length >= 0' },
  ],
  'lazy-server': [
    'src/manager/api/http/lazy-server.ts',
    { '  return async () => {': '  loading = start();\n  await loading;\n  return async () => {' },
  ],
  'shared-events': [
    'src/manager/api/handlers/events/events.ts',
    { 'if (isShared && isSameForAll) views.set(event, view);': '' },
  ],
  'lazy-schemas': [
    'src/manager/api/http/schema-check.ts',
    { 'MAX_INTERPRETED_VALUES = 300': 'MAX_INTERPRETED_VALUES = 0' },
  ],
  'log-frames': [
    'src/client/transport/transport.ts',
    { 'headers[LOG_BYTES_HEADER] = options.maxLogBytes;': ';' },
  ],
  'plain-json': ['src/model/util/plain-json.ts', { 'MAX_LEVELS = 32': 'MAX_LEVELS = 0' }],
  'apply-delay': [
    'src/manager/replica/apply-delay.ts',
    { 'return !this.#isDue && !this.#isStateAwaited();': 'return false;' },
  ],
  'released-tasks': [
    'src/scheduler/in-flight/released-tasks.ts',
    { 'MAX_EDGES = 4096': 'MAX_EDGES = 0' },
  ],
  'lone-wake': [
    'src/scheduler/lone-wake.ts',
    { 'if (effects === null) return null;': 'return null;' },
  ],
  prefetch: ['src/scheduler/prefetch.ts', { 'MAX_CLASSES = 256': 'MAX_CLASSES = -1' }],
  'result-cache': ['src/worker/tasks/result-cache.ts', { 'MAX_BYTES = 32 << 20': 'MAX_BYTES = 0' }],
  'kept-runs': [
    'src/worker/executors/handler/kept-runs.ts',
    { 'MAX_AGE_MS = 60_000': 'MAX_AGE_MS = -1' },
  ],
  'replay-bursts': [
    'src/worker/steps/replay-pace.ts',
    { 'if (this.#clock.soonWatched === undefined) return;': 'return;' },
  ],
  launchers: ['src/worker/executors/exec/launchers.ts', { 'MAX_IDLE = 16': 'MAX_IDLE = 0' }],
  'shared-removal': [
    'src/worker/executors/exec/scratch.ts',
    { 'if (isUsualOwner) await this.#removeInBatch(path);': '' },
  ],
  'decoded-archives': [
    'src/worker/tasks/sent-files.ts',
    { 'MAX_DECODED_BYTES = MAX_CACHED_BYTES / 2': 'MAX_DECODED_BYTES = 0' },
  ],
  'compile-cache': ['src/shared/compile-cache.ts', { 'Module.enableCompileCache(directory);': '' }],
};
