/*
 * Encodes a batch of commands as the data of a log entry, which has these parts:
 *
 * 1. A byte with BATCH_VERSION.
 * 2. The JSON text `[time, commands]` or `[time, commands, cluster version]`.
 * 3. The small inputs of the submits, as texts separated by tabs, which need no parsing.
 * 4. If there are payloads (inputs and results that are stored apart), END_OF_TEXT and their bytes.
 */

import type { AssignedPair, Command, CommandBatch, ReportItem } from '../../model/command.ts';
import type { Epoch, NodeId, TaskId } from '../../model/ids.ts';
import type { InstanceStatus } from '../../model/service.ts';
import type { HistoryWrite } from '../../model/steps/history.ts';
import type { Progress, TaskTemplate } from '../../model/task.ts';
import { findCarriedArchive } from '../../model/tasks/archive.ts';
import { pickHints, type RetryHints } from '../../model/tasks/attempts.ts';
import type { Payload } from '../../model/tasks/payload.ts';
import { asBuffer, CodecError, encodeVersioned, parseVersioned } from '../codec/bytes.ts';
import { assertJson } from '../codec/fields.ts';
import {
  jsonWithTexts,
  packOptions,
  packResult,
  packRun,
  stateFromLetter,
  stateLetter,
  TabbedTexts,
  tabbedInput,
  unpackResult,
  unpackSpec,
} from '../codec/packing.ts';
import { formatValue, parseValue, toBytes } from '../codec/payload.ts';
import { isCommandType } from './table.ts';

/** Like RECORD_VERSION, for the log. An entry of another version is rejected. */
const BATCH_VERSION = 13;
/** This byte ends the text of a batch, and never occurs in that text. The payloads follow it. */
const END_OF_TEXT = 0;

/** The payloads of inputs and results that the commands bring into the state, in order. */
function listPayloads(commands: readonly Command[]): Payload[] {
  const payloads: Payload[] = [];
  for (const command of commands) {
    if (command.type === 'submit') {
      if (typeof command.task.input !== 'string') payloads.push(command.task.input);
    } else if (command.type === 'report') {
      for (const item of command.items) {
        if (item.state !== 'running' && typeof item.result.payload === 'object')
          payloads.push(item.result.payload);
      }
    }
  }
  return payloads;
}

/** Throws CodecError `unwritable` for a value that managers could not decode or encode again. */
export function encodeBatch(batch: CommandBatch): Uint8Array {
  const { at, commands, version } = batch;
  let inputs = '';
  for (const command of commands) {
    if (command.type === 'submit') inputs += tabbedInput(command.task);
  }
  const payloads = listPayloads(commands).map(({ data }) => {
    if (data === undefined) throw new CodecError('unwritable', 'A payload lacks its data');
    return toBytes(data);
  });

  const packed = [at, commands.map(packCommand)];
  if (version !== undefined) packed.push(version);
  const text = encodeVersioned(BATCH_VERSION, jsonWithTexts(packed, inputs));
  return payloads.length === 0
    ? text
    : Buffer.concat([text, Uint8Array.of(END_OF_TEXT), ...payloads]);
}

/** Throws CodecError: unknownVersion, unknownCommand (a newer manager wrote it), damaged. */
export function decodeBatch(bytes: Uint8Array): CommandBatch {
  const end = asBuffer(bytes).indexOf(END_OF_TEXT, 1);
  const hasPayloads = end >= 0;
  const inputs = new TabbedTexts(hasPayloads ? bytes.subarray(0, end) : bytes);
  const value = parseVersioned(bytes.subarray(0, inputs.jsonEnd), BATCH_VERSION, 'batch');
  if (!Array.isArray(value) || typeof value[0] !== 'number' || !Array.isArray(value[1])) {
    throw new CodecError(
      'damaged',
      'A batch must be a time and a list of commands: the data is damaged',
    );
  }

  const commands: Command[] = [];
  for (const packed of value[1] as readonly unknown[])
    commands.push(unpackCommand(packed, inputs.next));

  // The commands hold only the sizes of their payloads. Give each payload its bytes, in order.
  let offset = hasPayloads ? end + 1 : bytes.length;
  for (const payload of listPayloads(commands)) {
    Object.assign(payload, {
      data: asBuffer(bytes).subarray(offset, offset + payload.storedBytes),
    });
    offset += payload.storedBytes;
  }
  if (inputs.hasMore || offset !== bytes.length)
    throw new CodecError(
      'damaged',
      `The inputs and results in a batch of ${bytes.length} bytes do not match its commands: the data is damaged`,
    );

  const [at, , version] = value;
  return typeof version === 'number' ? { at, commands, version } : { at, commands };
}

/** The frequent commands are compact arrays that begin with these tags. The others stay objects. */
const PACKED_TAGS = { submit: 's', report: 'r', assign: 'a' } as const;

function packCommand(command: Command): unknown {
  switch (command.type) {
    case 'submit': {
      const packed = [
        PACKED_TAGS.submit,
        command.task.id,
        packRun(command.task.run),
        packOptions(command.task),
      ];
      const archive = findCarriedArchive(command.task);
      if (archive !== null) return [...packed, command.callerId ?? null, formatValue(archive)];
      return command.callerId === undefined ? packed : [...packed, command.callerId];
    }
    case 'report': {
      const packed = [
        PACKED_TAGS.report,
        command.nodeId,
        command.session,
        command.items.map(packItem),
      ];
      return command.volumes === undefined ? packed : [...packed, command.volumes];
    }
    case 'assign': {
      // `ids` alternates task ids and node ids.
      const ids: string[] = [];
      const prefetchedIndexes: number[] = [];
      for (const { taskId, nodeId, prefetched } of command.pairs) {
        if (prefetched) prefetchedIndexes.push(ids.length / 2);
        ids.push(taskId, nodeId);
      }
      const packed = [PACKED_TAGS.assign, ids];
      return prefetchedIndexes.length === 0 ? packed : [...packed, prefetchedIndexes];
    }
    default:
      assertJson(command, command.type);
      return command;
  }
}

function unpackCommand(packed: unknown, readInput: () => string): Command {
  if (Array.isArray(packed)) {
    switch (packed[0]) {
      case PACKED_TAGS.submit: {
        const spec = unpackSpec(packed, 1, readInput);
        const task = packed.length > 5 ? { ...spec, input: parseValue(packed[5]) } : spec;
        const command = { type: 'submit', task } as const;
        return packed[4] != null ? { ...command, callerId: packed[4] } : command;
      }
      case PACKED_TAGS.report:
        return {
          type: 'report',
          nodeId: packed[1],
          session: packed[2],
          items: packed[3].map(unpackItem),
          ...(packed.length > 4 && { volumes: packed[4] }),
        };
      case PACKED_TAGS.assign:
        return { type: 'assign', pairs: unpackPairs(packed[1], packed[2]) };
    }
  } else {
    const type = (packed as Command | null)?.type;
    if (isCommandType(type) && !(type in PACKED_TAGS)) return packed as Command;
  }
  throw new CodecError(
    'unknownCommand',
    `A batch holds a command that this build does not know: ${JSON.stringify(packed).slice(0, 100)}. Run a newer build`,
  );
}

/** Marks a report item that writes to a history. The tag takes the place of the state's letter. */
const WRITE_TAG = '+';

/**
 * Packs an item as `[taskId, epoch, state, result, progress or hints, instance or run time]`,
 * without the unused fields at the end. `unpackItem` tells the forms apart by which fields they
 * have.
 */
function packItem(item: ReportItem): unknown[] {
  const { taskId, epoch } = item;
  const state = stateLetter(item.state);
  if (item.state !== 'running') {
    const packed = [taskId, epoch, state, packResult(item.result)];
    const hints =
      item.suspend === undefined
        ? pickHints(item)
        : { suspend: item.suspend, ...(item.place && { place: item.place }) };
    if (item.ranMs !== undefined) return [...packed, hints, item.ranMs];
    return hints === null ? packed : [...packed, hints];
  }

  if (item.write !== undefined) return [taskId, epoch, WRITE_TAG, item.write];
  if (item.stuck !== undefined) return [taskId, epoch, state, packResult(item.stuck)];
  if (item.instance !== undefined) return [taskId, epoch, state, null, null, item.instance];
  if (item.progress === null) return [taskId, epoch, state];
  assertJson(item.progress, 'progress');
  return [taskId, epoch, state, null, item.progress];
}

function unpackItem(packed: readonly unknown[]): ReportItem {
  const taskId = packed[0] as TaskId;
  const epoch = packed[1] as Epoch;
  if (packed[2] === WRITE_TAG)
    return {
      taskId,
      epoch,
      state: 'running',
      progress: null,
      write: packed[3] as HistoryWrite<TaskTemplate>,
    };

  const state = stateFromLetter(packed[2]) as ReportItem['state'];
  const result = packed[3];
  if (state !== 'running') {
    const hints = packed[4] as RetryHints | null | undefined;
    const ranMs = packed[5];
    const item =
      typeof ranMs === 'number'
        ? { taskId, epoch, state, result: unpackResult(result), ranMs }
        : { taskId, epoch, state, result: unpackResult(result) };
    return hints == null ? item : { ...item, ...hints };
  }

  const progress = packed[4] as Progress | null | undefined;
  const instance = packed[5] as InstanceStatus | undefined;
  if (instance !== undefined) return { taskId, epoch, state, progress: null, instance };
  if (progress !== undefined) return { taskId, epoch, state, progress };
  if (result !== undefined)
    return { taskId, epoch, state, progress: null, stuck: unpackResult(result) };
  return { taskId, epoch, state, progress: null };
}

/** `prefetched` has the positions of the prefetched pairs. */
function unpackPairs(
  packed: readonly string[],
  prefetched: readonly number[] = [],
): AssignedPair[] {
  const pairs: AssignedPair[] = [];
  for (let offset = 0; offset < packed.length; offset += 2)
    pairs.push({ taskId: packed[offset] as TaskId, nodeId: packed[offset + 1] as NodeId });
  for (const position of prefetched) {
    const { taskId, nodeId } = pairs[position] as AssignedPair;
    pairs[position] = { taskId, nodeId, prefetched: true };
  }
  return pairs;
}
