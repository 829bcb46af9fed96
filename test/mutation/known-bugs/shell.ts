import { type Mutant, mutant, sim, unit } from '../mutant.ts';

/** Bugs outside the core: storage, state machine, manager, worker. */

const STATE_WRITES = '    if (plan.includeState) this.#addStateChanges(deviceBatch, batch);\n';

const storage: readonly Mutant[] = [
  mutant(
    'unsynced-write',
    'A9: a batch is acknowledged when LevelDB has it, not when the disk does',
    'storage/engine.ts',
    'Promise.all([deviceBatch.write(true), this.#writePosition(position)])',
    'Promise.all([deviceBatch.write(false), this.#writePosition(position)])',
    unit('every write is one synced batch'),
    unit('a crash at any point keeps all acknowledged writes'),
  ),
  {
    id: 'applied-index-in-another-batch',
    why: 'A12: the state is written before its applied index',
    edits: [
      {
        file: 'storage/engine.ts',
        find: STATE_WRITES,
        replace: `    const early = plan.includeState && batch.state.length > 0 ? this.#device.batch() : null;
    for (const change of early === null ? [] : batch.state) {
      const key = stateKey(before.generation, change.key);
      if (change.value === null) early?.delete(key);
      else early?.put(key, encoder.encode(key, change.value));
    }
`,
      },
      {
        file: 'storage/engine.ts',
        find: '    return write().then(\n',
        replace:
          '    return (early === null ? Promise.resolve() : early.write(true)).then(write).then(\n',
      },
    ],
    checkers: [
      unit('every write is one synced batch'),
      unit('a crash at any point keeps all acknowledged writes'),
    ],
  },
  mutant(
    'failed-write-tried-again',
    'A8: a write is accepted after an earlier one failed',
    'storage/engine.ts',
    `    return this.#failure;
  }

  #assertUsable(): void {`,
    `    return null;
  }

  #assertUsable(): void {`,
    unit('the first failed write is final'),
  ),
  mutant(
    'plan-forgets-the-word',
    'a batch keeps the term and vote of the one before it',
    'storage/plan-write.ts',
    'if (request.hardState !== null) hardState = request.hardState;',
    '',
    unit('a crash at any point keeps all acknowledged writes'),
  ),
  mutant(
    'chain-not-followed',
    'A10: a log record stored under the wrong key is accepted',
    'storage/recover.ts',
    'if (record.previousHash !== hash)',
    'if (record.previousHash !== hash && record.index < 0)',
    unit('a missing or stale log record breaks the chain'),
  ),
  mutant(
    'newest-slot-written-over',
    'the first slot write after a restart overwrites the newest slot, so a crash during it leaves only the older one',
    'storage/position.ts',
    'a.slotSequence < b.slotSequence) ? 0 : 1',
    'a.slotSequence < b.slotSequence) ? 1 : 0',
    unit('a machine crash in the first position write after a restart keeps the newest slot'),
  ),
  mutant(
    'stage-finished-early',
    'a staged snapshot is finished while a chunk is still on its way to the disk',
    'storage/stage-snapshot.ts',
    '    await this.#adding;\n    this.state',
    '    this.state',
    unit('a stage finishes only when all its records are on disk'),
  ),
  mutant(
    'vote-in-a-note',
    'a vote is written to the unsynced note, so the server can vote twice if the database is lost too',
    'storage/position.ts',
    '  position.vote === slot.vote &&\n',
    '',
    unit(
      'a term, a vote and the first entry of a term are written to a slot before they are acknowledged',
    ),
  ),
  mutant(
    'slot-that-reaches-for-ever',
    'no slot is written while the term is unchanged, so losing the note loses the end of the log',
    'storage/position.ts',
    '  position.next.sequence <= slot.reach.sequence &&\n  position.lastIndex <= slot.reach.index;',
    '  position.next.sequence > 0;',
    unit(
      'a term, a vote and the first entry of a term are written to a slot before they are acknowledged',
    ),
    unit('after a machine crash leaves an old or torn note'),
  ),
  mutant(
    'note-taken-as-exact',
    'after a machine crash, an outdated note is trusted as the newest',
    'storage/position.ts',
    'if (!damagedNote && boot !== 0 && newest.boot === boot) return true;',
    'if (!damagedNote) return true;',
    unit('after a machine crash leaves an old or torn note'),
    unit('if the database and the note are both lost'),
  ),
  mutant(
    'note-never-exact',
    'an old database is mistaken for one whose notes were lost, although the machine did not crash',
    'storage/position.ts',
    'if (!damagedNote && boot !== 0 && newest.boot === boot) return true;',
    'if (damagedNote) return false;',
    unit('without a machine crash a note is as reliable as a slot'),
  ),
];

const cluster: readonly Mutant[] = [
  mutant(
    'schedule-as-it-was',
    'a leader that knew an older timetable sets the next due time',
    'src/cluster/commands/schedules/runs.ts',
    'if (existing.revision !== revision || existing.dueAt === null)',
    'if (existing.dueAt === null)',
    unit('updating a schedule keeps its due time unless the trigger changes'),
  ),
  mutant(
    'schedule-twice-an-hour',
    'when daylight saving time ends, a fixed time runs twice and a repeating schedule skips an hour',
    'src/manager/schedules/cron.ts',
    'if (hasFixedTime && current.since !== null)\n    from',
    'if (!hasFixedTime && current.since !== null) from',
    unit('cases that cron libraries often get wrong are handled correctly'),
  ),
  mutant(
    'alike-but-for-the-options',
    'tasks with different options share one run of a pack, so all get the options of the first',
    'src/cluster/codec/packing.ts',
    ' &&\n  a.options === b.options',
    '',
    unit('tasks that never ran share their common fields in a pack'),
  ),
  mutant(
    'run-over-two-blocks',
    'tasks of two blocks share one run of a pack, so all get the revision of the first',
    'src/cluster/codec/submitted-pack.ts',
    'next.submitted.revision === first.submitted.revision',
    'true',
    unit('tasks that never ran share their common fields in a pack'),
  ),
  {
    id: 'completion-accepted-twice',
    why: 'an attempt that has succeeded can be reported once more, and finishes its task again',
    edits: [
      {
        file: 'src/cluster/commands/tasks/finish.ts',
        find: '  else releaseUsage(context, task);\n  if (hasHistory',
        replace:
          "  else if (finalState !== 'succeeded') releaseUsage(context, task);\n  if (hasHistory",
      },
      {
        file: 'src/cluster/commands/tasks/finish.ts',
        find: 'task.status.finishedSeq === 0,',
        replace: 'true,',
      },
    ],
    checkers: [
      unit(
        'a report that is not for the current attempt gets the right verdict and has no effect (P3)',
      ),
      unit('a task is submitted, assigned'),
      sim('quiet', 3, 'invariants', 'one completion'),
    ],
  },
  mutant(
    'returned-costs-a-try',
    'an attempt that its worker returned counts against the attempt limit',
    'src/cluster/commands/tasks/next-attempt.ts',
    '    changeTask(context, task, { attempt: task.status.attempt - 1 });\n    retry(context, task, delayMs ?? 0);',
    '    retry(context, task, 0);',
    unit('an attempt that its worker returns does not count and causes no backoff'),
    unit('random histories keep every guarantee'),
  ),
  mutant(
    'stale-epoch-accepted',
    'a report is accepted for a task on its node, whichever attempt it refers to',
    'src/cluster/commands/tasks/reports.ts',
    'if (task !== undefined && task.status.epoch === item.epoch) {',
    'if (task !== undefined) {',
    unit(
      'a report that is not for the current attempt gets the right verdict and has no effect (P3)',
    ),
    sim('workers', 10, 'stale report', 'one completion'),
  ),
  mutant(
    'epoch-reused',
    'epochs are counted for each task, so two attempts share one',
    'src/cluster/commands/tasks/assign.ts',
    'state.epoch = epoch(state.epoch + 1);',
    'state.epoch = epoch(task.status.attempt + 1);',
    unit('random histories keep every guarantee'),
    sim('quiet', 5, 'invariants', 'epochs only grow'),
  ),
  mutant(
    'capacity-not-checked',
    'an assign is carried out as planned, though the node has filled up meanwhile',
    'src/cluster/state/nodes/placement.ts',
    'needed > 0 && needed > free',
    'needed < 0 && needed > free',
    unit('an assign is checked again'),
  ),
  mutant(
    'devices-not-counted',
    'an assign is carried out as planned, though the devices were given away meanwhile',
    'src/cluster/state/nodes/placement.ts',
    ' - (load.usedDevices.get(kind) ?? 0)',
    ' - 0 * load.usedDevices.size',
    unit('devices and secrets are considered in placement and in explain'),
  ),
  mutant(
    'old-session-heard',
    'a report from an expired session is accepted',
    'src/cluster/commands/tasks/reports.ts',
    "if (node.session !== session || node.state === 'lost')",
    "if (node.state === 'lost')",
    unit('reports count only with the current session of a node that is not lost'),
  ),
  mutant(
    'id-taken-over',
    'a different task submitted under an existing id is treated as a resubmission',
    'src/cluster/commands/tasks/submit.ts',
    'if (!sameSpec(submitted, repeated) &&',
    'if (isDeleted && !sameSpec(submitted, repeated) &&',
    unit('a repeated submit returns the same task'),
    sim('quiet', 10, 'idempotent submit'),
  ),
  mutant(
    'time-runs-backwards',
    'a block sets the time back although the previous block was later',
    'src/cluster/commands/apply.ts',
    'if (batch.at > state.nowMs) state.nowMs = batch.at;',
    'state.nowMs = batch.at;',
    unit('time never runs backwards'),
  ),
  mutant(
    'backoff-from-the-second-attempt',
    'the first retry does not wait',
    'src/cluster/commands/tasks/next-attempt.ts',
    'Math.min(delay * 2 ** (failures - 1), Math.max(delay, maxDelay))',
    'failures === 1 ? 0 : Math.min(delay * 2 ** (failures - 1), Math.max(delay, maxDelay))',
    unit('the backoff after attempt n is min(backoff x 2^(n-1)'),
  ),
  mutant(
    'changes-the-shared-status',
    'the first change of a task is made to the status that all new tasks share',
    'src/cluster/state/tasks/change.ts',
    '.status = { ...NEW_STATUS };',
    '.status = NEW_STATUS;',
    unit('shared options count once'),
  ),
  mutant(
    'keeps-unused-options',
    'shared options stay in memory after their last task has finished',
    'src/cluster/state/tasks/change.ts',
    '  state.optionPool.release(task.options);\n',
    '',
    unit('shared options count once'),
  ),
  mutant(
    'keeps-an-empty-pack',
    'the record of a pack stays on disk after its last task has finished',
    'src/cluster/state/tasks/unfinished.ts',
    'this.#dirty.set(pack, first !== null);',
    'this.#dirty.set(pack, false);',
    unit('random backlogs'),
  ),
];

const manager: readonly Mutant[] = [
  mutant(
    'write-answered-before-commit',
    'a submit is acknowledged when it is in the log of the leader',
    'src/manager/replica/replica.ts',
    `    const outcome = this.#parts.proposals.add(commands, bytes, kind, this.#clock.nowMs());
    this.#wake();
    return outcome;
`,
    `    const outcome = this.#parts.proposals.add(commands, bytes, kind, this.#clock.nowMs());
    this.#wake();
    if (kind !== 'client' || commands[0]?.type !== 'submit') return outcome;
    outcome.catch(() => {});
    return Promise.resolve(commands.map((command) => ({ code: 'submitted', taskId: command.task.id, state: 'pending', revision: this.#machine.index + 1 })));
`,
    unit('a write without a quorum is answered at its timeout'),
    sim('crashes', 10, 'acknowledged is never lost', 'idempotent submit', 'client', 'durability'),
  ),
  mutant(
    'state-written-while-replaced',
    'while a snapshot is installed, writes of the old state continue and land in the new state',
    'src/manager/replica/state-machine.ts',
    'return this.replacing === null ? this.writer.take(this.state, this.index, this.term) : null;',
    'return this.writer.take(this.state, this.index, this.term);',
    unit('the old state is not written during or after the installation of a snapshot'),
  ),
  mutant(
    'read-before-applied',
    'a read is served when it is granted, not when its index is applied here',
    'src/manager/replica/reads.ts',
    'if (round.index === null || round.index > index) {',
    'if (round.index === null) {',
    unit('reads: waiting reads share a round'),
  ),
  mutant(
    'leader-reads-alone',
    'a manager that believes it leads serves reads without confirming with its peers',
    'src/manager/replica/replica.ts',
    '    const granted = this.#parts.reads.add(this.#clock.nowMs());\n',
    '    if (this.isLeader) return Promise.resolve();\n    const granted = this.#parts.reads.add(this.#clock.nowMs());\n',
    unit('a leader that was replaced while paused checks its leadership before it answers'),
    sim('pauses', 20, 'linearizable reads'),
    unit('a frozen leader that wakes up partitioned'),
  ),
  mutant(
    'queued-after-leadership',
    'writes that are not in the log yet get no response when leadership is lost',
    'src/manager/replica/leader/role.ts',
    'if (raft.isLeader || proposals.queued === 0) return;',
    'if (proposals.queued >= 0) return;',
    unit('proposals that are not yet in the log are rejected as soon as leadership is lost'),
  ),
  mutant(
    'handed-over-is-refused',
    'a write that waits for a transfer is refused as soon as leadership ends, before there is a new leader',
    'src/manager/replica/leader/role.ts',
    "outcome.code === 'transferring' || transfer.successor !== NO_SERVER;",
    "outcome.code === 'transferring';",
    unit('a stopping leader first transfers leadership'),
  ),
  mutant(
    'guess-kept-for-ever',
    'node capacity reserved for a block stays reserved after the block is applied',
    'src/manager/leadership/controllers/placement.ts',
    'this.scheduler.inFlight.remove(commands);',
    '',
    unit('when reports arrive faster than commits'),
  ),
  mutant(
    'guess-given-twice',
    'a task assigned by a block in flight is planned again for the next block',
    'src/scheduler/order/order.ts',
    'if (!this.#inFlight.assigns(next.value)) return next.value;',
    'return next.value;',
    unit(
      'random pipelines: right predictions are all accepted and fill as much as planning after each commit',
    ),
  ),
  mutant(
    'assign-trusts-the-plan',
    'assign accepts a planned pair without rechecking that the node has room',
    'src/cluster/commands/tasks/assign.ts',
    ': canPlace(node, task.schedulingClass);',
    ': true;',
    unit('a wrong prediction costs only one rejected pair'),
  ),
  mutant(
    'suspect-beside-others',
    'a task suspected of killing a worker shares a node with others if a plan puts it there',
    'src/cluster/commands/tasks/assign.ts',
    'canColocate(state, node, task) &&',
    '',
    unit('a stale plan never puts a quarantined task and another task on the same node'),
  ),
  mutant(
    'suspects-side-by-side',
    'tasks that were running when a worker died are retried together and kill the next worker',
    'src/cluster/state/queues/waiting-tasks.ts',
    'if (task.status.quarantinedUntil > nowMs) {',
    'if (task.status.quarantinedUntil < 0) {',
    unit('after a second crash its tasks are retried one at a time'),
  ),
  mutant(
    'silence-is-guilt',
    'a task is stopped as poisonous after another worker took its node',
    'src/cluster/commands/tasks/quarantine.ts',
    "isPoison = cause === 'restarted'",
    'isPoison = true',
    unit('takeovers of its node by another worker never make a task poisonous'),
  ),
  mutant(
    'requirement-outlives-its-tasks',
    'a requirement that was removed with its last task is reused for the next task',
    'src/cluster/state/queues/waiting-tasks.ts',
    ' && latest.tasks > 0',
    '',
    unit('random histories keep every guarantee'),
  ),
  mutant(
    'queue-refused-between-leaders',
    'a write that waits for a leadership transfer is refused before a new leader is known',
    'src/manager/replica/leader/role.ts',
    'if (!awaitsSuccessor)',
    'if (proposals.queued > 0)',
    unit('a stopping leader first transfers leadership'),
  ),
  mutant(
    'stopping-takes-over',
    'a stopping manager accepts a leadership transfer, and exits after it has won',
    'src/manager/replica/transport-events.ts',
    "message.type === 'timeoutNow' && !isRunning()",
    "message.type === 'timeoutNow' && !isAlive()",
    unit('a stopping manager does not take over leadership'),
  ),
  mutant(
    'silence-while-deaf',
    'a stalled leader mistakes its own stall for silence of the nodes',
    'src/manager/leadership/nodes/liveness.ts',
    'this.#stalledMs += ms;',
    'this.#stalledMs += 0 * ms;',
    unit('liveness: a stall of the leader does not count against leases'),
  ),
  mutant(
    'list-forgets-the-unwritten',
    'a finished task that is not yet in a record is missing from lists',
    'src/manager/api/handlers/tasks/list.ts',
    'if (pack !== null) {',
    'if (pack !== null && !finished.unflushed.has(first)) {',
    unit('a task that finishes during a listing appears exactly once'),
  ),
  mutant(
    'list-shows-a-task-twice',
    'a task that finishes while a list is made is shown as alive and as finished',
    'src/manager/api/handlers/tasks/list.ts',
    'if (!this.#shown.has(task.id)) this.add(task);',
    'this.add(task);',
    unit('a task listed as alive is not listed again if it finishes during the same page'),
  ),
  mutant(
    'cursor-stands-still',
    'a page of only removed tasks returns its own cursor again',
    'src/manager/api/handlers/tasks/list.ts',
    'if (hasCheckedAll) this.#moveBeyondGroup(firstSeq);',
    'if (hasCheckedAll && firstSeq < 0) this.#moveBeyondGroup(firstSeq);',
    unit(
      'a stale list makes progress through thousands of records whose tasks have finished since they were written',
    ),
  ),
  mutant(
    'reads-between-two-states',
    'a stale read is answered while memory and disk belong to different states',
    'src/manager/api/handlers/read-consistency.ts',
    'replica.repair === null && !replica.isReplacing;',
    'replica.repair === null;',
    unit('while a snapshot is being loaded'),
  ),
  mutant(
    'set-without-what-is-later',
    'an assignment set too large for one message omits the remaining attempts, so the worker stops them',
    'src/manager/leadership/assignments/watch.ts',
    'return later.length === 0 ? { assignments, stop }',
    'return later.length >= 0 ? { assignments, stop }',
    unit('a watch splits large inputs into lines of a few megabytes'),
  ),
  mutant(
    'waiting-counts-as-silent',
    'a node whose worker waits for its turn to register at a new leader is declared lost',
    'src/manager/api/workers/gateway.ts',
    'if (node !== null) this.#options.onWaiting(node);',
    'void node;',
    unit('slow registrations do not let more workers in'),
  ),
  mutant(
    'asked-too-early',
    'a worker that asks before its turn gets no answer, and gives up its line',
    'src/manager/api/workers/gateway.ts',
    'if (this.#waiting.has(connection))\n        connection.socket.send(',
    'if (!this.#waiting.has(connection)) connection.socket.send(',
    unit('a worker that asks before its turn gets a response, and keeps'),
  ),
];

const worker: readonly Mutant[] = [
  mutant(
    'forgets-what-ended',
    'a delayed, older message starts an attempt that has already ended on this worker',
    'src/worker/tasks/report-sender.ts',
    "      if (state !== 'running') this.#finishedEpochs.add(epoch, revision);\n",
    '',
    unit("an assignment line older than a report's answer restarts nothing"),
  ),
  mutant(
    'superseded-goes-on',
    'a superseded attempt keeps running',
    'src/worker/tasks/report-sender.ts',
    "      if (state === 'running') attempts.stop(epoch, 'superseded');\n",
    '',
    unit('the response to a report stops an attempt'),
  ),
  mutant(
    'stopped-counts-as-failed',
    'attempts left unfinished by a stopping worker are reported as failed',
    'src/worker/executors/executor.ts',
    "return 'released';",
    "return 'failed';",
    unit('stop: accepts no new tasks'),
  ),
  mutant(
    'older-view-acted-upon',
    'an outdated message changes which attempts run',
    'src/worker/assignment-reader.ts',
    '        if (!isOlder(update, this.#latestVersion)) this.#apply(update);\n',
    '        this.#apply(update);\n',
    unit('assignment updates from older terms are ignored'),
  ),
  mutant(
    'listener-ends-the-worker',
    "an error thrown in a handler's abort listener kills the worker, because it is not attributed to the attempt",
    'src/worker/executors/handler/attempt-signals.ts',
    'runAs(this.#attempt, () => abortAndWatch(controller, reason, onNoticed))',
    'abortAndWatch(controller, reason, onNoticed)',
    unit('handler: stop aborts the signal with the reason'),
  ),
  mutant(
    'newer-attempt-beside-the-older',
    'a newer attempt of a task starts before the older one has ended',
    'src/worker/tasks/attempts.ts',
    'if (earlier === undefined) {\n',
    'if (earlier === undefined || earlier !== attempt) {\n',
    unit('a newer attempt of a task waits until the older one has ended'),
  ),
  mutant(
    'device-given-away-too-soon',
    'the devices of an attempt that cannot be ended are given to the next one',
    'src/worker/tasks/device-queue.ts',
    "leftover === null ? 'free' : 'stuck'",
    "'free'",
    unit('an attempt has exclusive devices'),
  ),
  mutant(
    'secret-in-a-result',
    "a handler's result is reported although it contains a secret",
    'src/worker/tasks/outcomes.ts',
    'attempt.mask?.outcome(unmasked) ?? unmasked',
    'unmasked',
    unit('secrets: each is a file that is read for every attempt; new names are'),
  ),
  mutant(
    'large-number-rounded',
    'a number that a double cannot hold is rounded when it is written',
    'src/model/util/json-numbers.ts',
    'rawTextsWritten === before) return text;',
    'rawTextsWritten >= before) return text;',
    unit('numbers in inputs and results keep their value'),
  ),
  mutant(
    'failed-output-in-memory',
    'the output of a failed attempt is gone after its worker restarts',
    'src/worker/tasks/logs.ts',
    'output.end(!succeeded);',
    'output.end();',
    unit('short output survives a restart, unless'),
  ),
  mutant(
    'secret-in-pieces',
    'a secret that a program writes in two pieces stays in its output',
    'src/worker/executors/secret-mask.ts',
    'hasMore ? this.#findPartialMatch(searched, offset) : searched.length',
    'searched.length',
    unit('a secret is redacted however the output is chunked'),
  ),
  mutant(
    'unanswered-end-lost',
    'the end of an attempt is not reported again after a lost response',
    'src/worker/tasks/reports.ts',
    'return this.#outcomes.get(epoch) !== entry;',
    'return true;',
    unit('outbox: keeps the latest item per attempt'),
  ),
];

const logs: readonly Mutant[] = [
  mutant(
    'log-ends-where-a-manager-is-behind',
    "a follower that has not seen a task's retry reports its log as complete",
    'src/manager/api/handlers/tasks/logs.ts',
    'from > 0 && epoch > local.status.epoch',
    'from > 0 && epoch < 0',
    unit('a manager that does not know the latest attempt yet does not report the log as complete'),
  ),
  mutant(
    'log-needs-the-line-of-this-manager',
    'a manager without a line to the worker does not ask the other managers',
    'src/manager/api/handlers/tasks/log-chunks.ts',
    "if (response !== 'unconnected' || forwarded) return response;",
    "if (response !== 'unconnected' || forwarded || clock !== null) return response;",
    unit('any manager serves the log of a running task'),
  ),
  mutant(
    'log-without-its-beginning',
    'output buffered in memory is not written when the log moves to disk',
    'src/worker/executors/output.ts',
    'soFar = this.#ring.slice(this.#ring.begin,',
    'soFar = this.#ring.slice(this.#ring.total,',
    unit('longer output is read from disk'),
  ),
  mutant(
    'log-over-its-share',
    'logs exceed their disk limit',
    'src/worker/tasks/log-store.ts',
    'while (this.bytes + bytes > this.#maxBytes)',
    'while (bytes > this.#maxBytes)',
    unit('long logs spare a short log'),
  ),
];

export const SHELL: readonly Mutant[] = [...storage, ...cluster, ...manager, ...worker, ...logs];
