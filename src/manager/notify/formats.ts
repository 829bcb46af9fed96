/*
 * Puts a message into the format of a receiver. The texts of alerts quote the errors of tasks,
 * which anybody may have written. So each text becomes a single line, and chat services get the
 * lines inside a code block, where they interpret no markup and no mentions.
 */
import { createHash } from 'node:crypto';
import { type ChannelFormat, type ChannelSettings, FIRST_INCIDENT } from '../../model/channel.ts';
import { formatDuration } from '../../model/text/durations.ts';
import type { WallTime } from '../../model/time.ts';
import type { Message, MessageItem } from './message.ts';

export interface OutgoingRequest {
  readonly method: 'GET' | 'POST';
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string;
  /** Parameters that are added to the channel's URL. */
  readonly query?: Readonly<Record<string, string>>;
  /** For a receiver that prescribes the form of the header `User-Agent`. */
  readonly formatUserAgent?: (version: string) => string;
}

/**
 * Uptime Kuma's push monitors accepted only GET for a long time, and healthchecks.io accepts it
 * too.
 */
export const HEARTBEAT: OutgoingRequest = { method: 'GET', headers: {}, body: '' };

/**
 * The most UTF-8 bytes of a text. Discord refuses more than 2,000 characters, Slack splits a
 * message at 4,000, and ntfy turns more than 4,096 bytes into an attachment.
 */
const MAX_BYTES = { discord: 2000, slack: 3900, ntfy: 4000 };
const MAX_JSON_ALERTS = 500;

const FORMATS: Record<ChannelFormat, (message: Message, channel: string) => OutgoingRequest> = {
  slack: (message) =>
    toJson({
      text: formatChat(message, MAX_BYTES.slack, escapeSlack),
      unfurl_links: false,
      unfurl_media: false,
    }),
  discord: (message) => ({
    ...toJson({
      content: formatChat(message, MAX_BYTES.discord, (text) => text),
      allowed_mentions: { parse: [] },
    }),
    // Without this, Discord reports a success even for a message that it has not saved.
    query: { wait: 'true' },
    formatUserAgent: (version) => `DiscordBot (pkg:npm/quorate-cluster, ${version})`,
  }),
  ntfy: toNtfy,
  alertmanager: toAlertmanager,
  heartbeat: () => HEARTBEAT,
};

export const formatRequest = ({ format, name }: ChannelSettings, message: Message) =>
  FORMATS[format](message, name);

const toJson = (value: unknown): OutgoingRequest => ({
  method: 'POST',
  headers: { 'content-type': 'application/json' },
  body: JSON.stringify(value),
});

/** A run of terminal colours (such as ESC[31m), white space, controls and invisible characters. */
const NOT_PRINTABLE = /(?:\p{Cc}\[[\d;]*m|[\s\p{Cc}\p{Cf}\p{Cs}])+/gu;
/** An `@` that follows no letter or digit, or that begins `@everyone` or `@here`. */
const MENTION = /(?<![\p{L}\p{N}])@|@(?=everyone|here)/gu;
const PRINTABLE_ASCII = /^[ -~]*$/;

/** Removes line breaks, the colours of terminals, and invisible characters that reorder a text. */
const toLine = (text: string): string => text.replace(NOT_PRINTABLE, ' ').trim();

/**
 * A backtick could end the code block. Some services that imitate Slack look for mentions even in
 * a code block, so a space without width is put after an `@` that begins a word.
 */
const disableMarkup = (text: string): string =>
  text.replaceAll('`', "'").replace(MENTION, '@\u200b');

const escapeSlack = (text: string): string =>
  text.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('>', '&gt;');

const isOver = ({ endedAt }: MessageItem): boolean => endedAt !== null;
const listChanges = ({ items }: Message): MessageItem[] =>
  items.filter(({ news }) => news !== 'unchanged');

/** Such as `Quorate cluster shop: 2 problems, 1 resolved`. */
function formatTitle(message: Message): string {
  const changes = listChanges(message);
  const over = changes.filter(isOver).length;
  const better = changes.filter(({ news }) => news === 'better').length;
  const open = changes.length - over - better;
  const others = message.items.length - changes.length;

  const counts = [
    open > 0 && `${open} ${open === 1 ? 'problem' : 'problems'}`,
    over > 0 && `${over} resolved`,
    better > 0 && `${better} improved`,
    others > 0 && `${others} more still open`,
  ];
  const summary = message.isTest ? 'a test' : counts.filter(Boolean).join(', ');
  const speaker = message.manager === null ? '' : `, manager ${message.manager}`;
  return toLine(`Quorate cluster ${message.cluster}${speaker}: ${summary}`);
}

const formatDate = (at: WallTime): string =>
  `${new Date(at).toISOString().slice(0, 16).replace('T', ' ')} UTC`;

function formatLabel({ news, level, endedAt }: MessageItem): string {
  if (endedAt !== null) return 'RESOLVED';
  if (news === 'better') return 'NOW ONLY A WARNING';
  if (news === 'reminder') return 'STILL OPEN';
  return level === 'bad' ? 'PROBLEM' : 'WARNING';
}

function formatItem(item: MessageItem): string {
  const { key, since, endedAt, command, runbook } = item;
  const heading = `${formatLabel(item)}: ${toLine(key)}`;
  const text = toLine(item.text);
  if (endedAt === null)
    return `${heading}, since ${formatDate(since)}\n${text}\nNext: ${command}\nHelp: ${runbook}`;
  return `${heading}, which lasted ${formatDuration(endedAt - since)} from ${formatDate(since)}\nIt was: ${text}`;
}

/**
 * Describes as many changes as fit into `maxBytes`. If some do not fit, then half of the room is
 * used for their names, so that a person sees which other things are affected.
 */
function formatBody(message: Message, maxBytes: number, encode: (text: string) => string): string {
  const changes = listChanges(message);
  if (message.isTest) return encode(changes.map(({ text }) => text).join('\n'));

  const paragraphs = changes.map((item) => encode(formatItem(item)));
  const whole = paragraphs.join('\n\n');
  if (Buffer.byteLength(whole) <= maxBytes) return whole;

  const described = takeWithin(paragraphs, maxBytes / 2);
  const head = described.map((paragraph) => `${paragraph}\n\n`).join('');
  const rest = changes.slice(described.length);
  const names = rest.map((item) => encode(`${formatLabel(item)}: ${toLine(item.key)}\n`));
  return head + formatNames(names, maxBytes - Buffer.byteLength(head));
}

/** Lists the names that fit into `maxBytes`, and says how many were left out. */
function formatNames(names: readonly string[], maxBytes: number): string {
  const formatEnding = (omitted: number): string =>
    omitted > 0 ? `… and ${omitted} more\nNext: quorate status` : 'Next: quorate status';
  const longestEnding = formatEnding(names.length);
  const shown = takeWithin(names, maxBytes - Buffer.byteLength(longestEnding));
  return shown.join('') + formatEnding(names.length - shown.length);
}

/** The first texts that fit together. Each text is counted with two bytes for a separator. */
function takeWithin(texts: readonly string[], maxBytes: number): readonly string[] {
  let bytes = 0;
  for (const [index, text] of texts.entries()) {
    bytes += Buffer.byteLength(text) + 2;
    if (bytes > maxBytes) return texts.slice(0, index);
  }
  return texts;
}

function formatChat(message: Message, maxBytes: number, encode: (text: string) => string): string {
  const toSafe = (text: string): string => encode(disableMarkup(text));
  const start = `${toSafe(formatTitle(message))}\n\`\`\`\n`;
  const end = '\n```';
  return start + formatBody(message, maxBytes - Buffer.byteLength(start + end), toSafe) + end;
}

function toNtfy(message: Message): OutgoingRequest {
  const isUrgent = listChanges(message).some((item) => !isOver(item) && item.level === 'bad');
  const title = formatTitle(message);
  return {
    method: 'POST',
    headers: {
      'content-type': 'text/plain; charset=utf-8',
      // A header can carry other characters than ASCII only in the encoding of RFC 2047.
      title: PRINTABLE_ASCII.test(title)
        ? title
        : `=?UTF-8?B?${Buffer.from(title).toString('base64')}?=`,
      priority: isUrgent ? 'high' : 'default',
    },
    body: formatBody(message, MAX_BYTES.ntfy, (text) => text),
  };
}

type Labels = Readonly<Record<string, string>>;

/** Alertmanager sends this date as the end of an alert that is still firing. */
const NOT_ENDED = '0001-01-01T00:00:00Z';

/**
 * Version 4 of Alertmanager's webhook (https://prometheus.io/docs/alerting/latest/configuration/),
 * as it is sent with `group_by: [cluster, incident, severity]`. All items of the message have the
 * same level and the same incident.
 *
 * Paging services keep one incident for each `groupKey`, and close the incident when the group's
 * `status` is `resolved`. So, like Alertmanager, we list all open problems of the group in each
 * message. A manager that speaks for itself has a group of its own, because that manager does not
 * know the other problems.
 */
function toAlertmanager(message: Message, receiver: string): OutgoingRequest {
  const { clusterId, cluster, manager, isTest, items } = message;
  const incident = items[0]?.incident ?? FIRST_INCIDENT;
  const groupLabels = {
    ...(isTest && { alertname: 'test' }),
    cluster,
    // The label is needed only to tell simultaneous outages apart.
    ...(incident !== FIRST_INCIDENT && { incident: String(incident) }),
    ...(manager !== null && { manager }),
    severity: items[0]?.level === 'bad' ? 'critical' : 'warning',
  };

  const alerts = items.slice(0, MAX_JSON_ALERTS).map((item) => ({
    status: isOver(item) ? 'resolved' : 'firing',
    labels: { alertname: item.code, ...item.labels, ...groupLabels },
    annotations: {
      // A receiver may pass this on to a chat, where `<` would begin a link or a mention.
      summary: disableMarkup(toLine(item.text)).replaceAll('<', '‹'),
      description: `Run this command next: ${item.command}`,
      // Receivers make a link of `runbook_url`, and a path within the package would be a dead link.
      runbook: item.runbook,
    },
    startsAt: new Date(item.since).toISOString(),
    endsAt: item.endedAt === null ? NOT_ENDED : new Date(item.endedAt).toISOString(),
    generatorURL: '',
    fingerprint: createHash('sha256')
      .update(JSON.stringify([clusterId, manager, item.key]))
      .digest('hex')
      .slice(0, 16),
  }));

  // The key has the cluster's id, so that an incident can still be closed after a renaming.
  const matchers = Object.entries({ ...groupLabels, cluster: clusterId }).map(
    ([name, value]) => `${name}=${JSON.stringify(value)}`,
  );
  return toJson({
    receiver,
    status: items.every(isOver) ? 'resolved' : 'firing',
    alerts,
    groupLabels,
    commonLabels: findCommon(alerts.map(({ labels }) => labels)),
    commonAnnotations: findCommon(alerts.map(({ annotations }) => annotations)),
    externalURL: '',
    version: '4',
    groupKey: `{}:{${matchers.join(', ')}}`,
    truncatedAlerts: items.length - alerts.length,
  });
}

/** The labels that have the same value in all sets. */
const findCommon = ([first = {}, ...others]: readonly Labels[]): Labels =>
  Object.fromEntries(
    Object.entries(first).filter(([name, value]) =>
      others.every((labels) => labels[name] === value),
    ),
  );
