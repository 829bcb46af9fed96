/*
 * Replaces references, such as `${ports.http}` or a reference to a secret, with their values in the
 * command, variables and files of an attempt.
 * Each text is read once, so nothing that is filled in is taken for a reference.
 *
 * When the next process of the worker adopts a container, it must mask the secrets in the
 * container's output, even if it cannot reach a manager. The values then exist only inside the
 * container's variables and files. So the container gets one more variable, which records the
 * position of each value. A label would not do, because it would reveal the lengths of the secrets
 * to monitoring tools. A worker that runs inside an instance reads the same variable, in order to
 * mask the secrets of its service (service-secrets.ts).
 */

import { unescape as percentDecode } from 'node:querystring';
import { encodeForUrl, SECRET_REFERENCE, toSecretId } from '../../model/secret.ts';
import { toVolumeReference, toVolumeVariable } from '../../model/volume.ts';
import { type FillableRun, fillReferences, mapRunTexts } from '../../model/workflow-parameters.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import {
  type AttemptResources,
  listSecretVariables,
  type ResolvedFile,
} from './attempt-resources.ts';

export const POSITIONS_VARIABLE = 'QUORATE_SECRET_POSITIONS';
/** A short text with many references to a long value must not fill the worker's memory. */
const MAX_FILLED_CHARS = 8 << 20;

type Source = { readonly variable: string } | { readonly file: string };
/**
 * Where the value of a secret stands in a variable or file. With `isUrl`, it is percent-encoded.
 */
type Position = Source & { readonly start: number; readonly end: number; readonly isUrl: boolean };

/**
 * The value of a reference such as `volumes.db`, which is the path at which the attempt sees that
 * volume.
 */
function findVolumePath(
  reference: string,
  { run, application }: Assignment,
  { volumes = [] }: AttemptResources,
): string | undefined {
  const volume = volumes.find(({ name }) => toVolumeReference(application, name) === reference);
  if (run.type !== 'exec') return volume?.target ?? undefined;
  if (volume !== undefined) return volume.path;

  // A program in `beforeRollout` has no writable volumes. Its variables have an unusable path
  // instead.
  const [, localName] = /^volumes\.(.+)/.exec(reference) ?? [];
  return localName === undefined ? undefined : run.env[toVolumeVariable(localName)];
}

/** Returns a function that fills all references into a text, except those to secrets. */
function createFill(
  assignment: Assignment,
  resources: AttemptResources,
  filesDir: string,
): (text: string) => string {
  const { config } = assignment;
  if (config === undefined) return (text) => text;

  const values = new Map([['files.dir', filesDir], ...Object.entries(config.references ?? {})]);
  for (const { name, port } of resources.instance?.ports ?? [])
    values.set(`ports.${name}`, String(port));

  const findValue = (name: string) =>
    values.get(name) ?? findVolumePath(name, assignment, resources);
  return (text) => fillReferences(text, findValue);
}

/** The positions of the secrets that make up a whole variable or a whole file. */
function locateWholeSecrets({ config }: Assignment, { secrets }: AttemptResources) {
  const positions: Record<string, Position> = {};
  const add = (secret: string, source: Source): void => {
    positions[secret] ??= { ...source, start: 0, end: secrets[secret]?.length ?? 0, isUrl: false };
  };

  for (const [variable, secret] of listSecretVariables(Object.keys(secrets), config))
    add(secret, { variable });
  for (const { target, secret } of config?.files ?? []) {
    if (secret !== undefined) add(secret, { file: target });
  }
  return positions;
}

/**
 * Returns the run and its files with all references filled in. The returned `fill` does the same
 * for further commands, but without secrets. `positions` is the value for POSITIONS_VARIABLE, or
 * null.
 */
export function resolveRun<Run extends FillableRun>(
  run: Run,
  assignment: Assignment,
  resources: AttemptResources,
  filesDir: string,
) {
  const { config, secretValues, application = '' } = assignment;
  const fill = createFill(assignment, resources, filesDir);
  const positions = resources.instance ? locateWholeSecrets(assignment, resources) : {};
  let filledChars = 0;

  function fillWithSecrets(text: string, source: Source): string {
    if (secretValues === undefined) return fill(text);

    let result = '';
    let consumed = 0;
    for (const match of text.matchAll(SECRET_REFERENCE)) {
      // A reference reads `${secrets.NAME}` or `${secrets.NAME.url}`, and `$$` escapes it.
      const [reference, name = '', url] = match;
      const { index } = match;
      result += fill(text.slice(consumed, index));
      consumed = index + reference.length;

      const id = toSecretId(application, name);
      const value = secretValues[id];
      const start = result.length;
      const isEscaped = reference.startsWith('$$');
      if (isEscaped) {
        result += reference.slice(1);
      } else if (value === undefined) {
        result += reference;
      } else {
        result += url ? encodeForUrl(value) : value;
        positions[id] ??= { ...source, start, end: result.length, isUrl: Boolean(url) };
      }

      filledChars += result.length - start;
      if (filledChars > MAX_FILLED_CHARS)
        throw new Error(`its references to secrets add over ${MAX_FILLED_CHARS} characters`);
    }
    return result + fill(text.slice(consumed));
  }

  // Only the first position of each secret is recorded. Fill the variables before the files,
  // because a container can change its files, but not its variables.
  const env = Object.entries(run.env ?? {}).map(([variable, text]) => [
    variable,
    fillWithSecrets(text, { variable }),
  ]);
  const files: ResolvedFile[] = (config?.files ?? []).map(
    ({ target, content = '', mode, owner }) => ({
      target,
      ...(mode && { mode }),
      ...(owner && { owner }),
      content: resources.files?.get(target) ?? fillWithSecrets(content, { file: target }),
    }),
  );

  return {
    run: { ...mapRunTexts(run, fill), env: Object.fromEntries(env) } as Run,
    files,
    fill,
    positions: Object.keys(positions).length === 0 ? null : JSON.stringify(positions),
  };
}

/**
 * Reads the values that `resolveRun` has filled in, by id, from an attempt's variables and files.
 */
export function recoverSecrets(
  env: NodeJS.ProcessEnv,
  files: { get(target: string): string | undefined },
): Record<string, string> {
  const positions: Record<string, Position> = JSON.parse(env[POSITIONS_VARIABLE] ?? '{}');
  const read = ({ start, end, isUrl, ...source }: Position): string => {
    const text = 'variable' in source ? env[source.variable] : files.get(source.file);
    const found = (text ?? '').slice(start, end);
    // Both steps accept any text, because the container may have changed the file.
    return Buffer.from(isUrl ? percentDecode(found) : found).toString();
  };
  return Object.fromEntries(
    Object.entries(positions).map(([id, position]) => [id, read(position)]),
  );
}
