import type { EventView } from '../protocol/events.js';
import { stringifyJson } from '../model/json-numbers.js';
import { describePayload } from '../model/payload.js';

const NUMBER = new Intl.NumberFormat('en');
export const count = (value: number): string => NUMBER.format(value);
export const pluralize = (value: number, one: string, many = `${one}s`): string =>
  `${count(value)} ${value === 1 ? one : many}`;

/** For example 0.2 s, 14 s, 3 min, 5 h, 12 d. */
export function duration(ms: number): string {
  const seconds = Math.max(0, ms) / 1000;
  if (seconds < 10) return `${seconds.toFixed(1)} s`;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172_800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86_400)} d`;
}

export function memory(miB: number): string {
  return miB >= 1024 ? `${Math.round(miB / 102.4) / 10} GiB` : `${miB} MiB`;
}

/** The difference between the clock of the cluster and that of this machine. */
let aheadMs = 0;
export const syncClock = (at: number): void => {
  aheadMs = at - Date.now();
};
export const clusterNow = (): number => Date.now() + aheadMs;

export const formatTime = (at: number, seconds = false): string =>
  new Date(at).toLocaleTimeString('en-GB', {
    hour: '2-digit',
    minute: '2-digit',
    ...(seconds ? { second: '2-digit' } : {}),
  });
export const formatDayTime = (at: number): string =>
  new Date(at).toLocaleString('en-GB', { weekday: 'short', hour: '2-digit', minute: '2-digit' });
export const formatDateTime = (at: number): string =>
  new Date(at).toLocaleString('en-GB', { dateStyle: 'medium', timeStyle: 'medium' });

// biome-ignore lint/suspicious/noControlCharactersInRegex: terminal colours begin with one
const COLOURS = /\u001b\[[0-9;?]*[ -/]*[@-~]/g;
export const stripColours = (output: string): string => output.replace(COLOURS, '');

/** Describes in one line what a task runs. */
export function formatRun(run: unknown): string {
  const {
    type,
    argv = [],
    image,
    entrypoint = [],
    command = [],
    name = '?',
    input,
  } = run as {
    readonly type: string;
    readonly argv?: readonly string[];
    readonly image?: string;
    readonly entrypoint?: readonly string[];
    readonly command?: readonly string[];
    readonly name?: string;
    readonly input?: unknown;
  };
  if (type !== 'handler')
    return (image === undefined ? argv : [`[${image}]`, ...entrypoint, ...command])
      .map((word) =>
        /^[\w@%+=:,./[\]-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`,
      )
      .join(' ');
  const text = input == null ? describePayload(run as object) : stringifyJson(input);
  return text === null ? name : `${name} ${text}`;
}

const EVENT_TEXT: { readonly [type: string]: string } = {
  'task.failed': 'failed',
  'workflow.failed': 'failed',
  'node.ready': 'is ready',
  'node.draining': 'is draining: it gets no new tasks',
  'node.lost': 'is lost',
  'node.removed': 'has left',
  'queue.paused': 'is paused',
  'queue.active': 'is active',
  'queue.changed': 'was configured',
  'cluster.paused': 'is paused: nothing starts',
  'cluster.active': 'is active',
  'schedule.active': 'is active',
  'schedule.paused': 'is paused',
  'schedule.removed': 'was removed',
  'manager.changed': 'was changed',
};

export const describeEvent = ({ type, action }: EventView): string =>
  type === 'manager.changed'
    ? action.replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`)
    : (EVENT_TEXT[type] ?? type);

export const capitalize = (text: string): string => text.charAt(0).toUpperCase() + text.slice(1);
