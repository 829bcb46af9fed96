/*
 * The secrets of applications, and their logins for registries. Each value of a secret has a
 * version number. A version of a service *pins* the numbers that were current when it was created,
 * so that a rollback can return to the old password. A secret therefore keeps its current value,
 * its previous value, and the pinned values that may still be used.
 */

import type { CommandOf, Outcome, Rejection } from '../../../model/command.ts';
import { findValue, type Secret, toSecretId, toSecretOwner } from '../../../model/secret.ts';
import type { Service } from '../../../model/service.ts';
import {
  findSecretUsers,
  listLostPins,
  listPinningVersions,
  listServicesOf,
} from '../../queries/services/secrets.ts';
import { secretBytes } from '../../state/services/secrets.ts';
import type { ApplyContext, ClusterState } from '../../state/state.ts';
import { putService } from './rollouts.ts';

/*
 * Secrets have limits of their own, so that a rotation works beside a backlog that fills the state.
 */
const MAX_APPLICATION_MIB = 1;
const MAX_CLUSTER_MIB = 16;
const MAX_NAMED_USERS = 10;

const conflict = (id: string, reason: string): Outcome => ({ code: 'secretConflict', id, reason });

/** Returns null if all these secrets have a value. */
export function checkSecrets({ secrets }: ClusterState, ids: readonly string[]): Rejection | null {
  const id = ids.find((secretId) => !secrets.available.has(secretId));
  return id === undefined ? null : { code: 'secretUnset', id };
}

/** Sets all values, or none. */
export function setSecrets(
  context: ApplyContext,
  { application, values }: CommandOf<'setSecrets'>,
): Outcome {
  const { state, index } = context;
  const { secrets } = state;
  const trim = createTrimmer(state, application);
  const given = values.map(([name, value]) =>
    withValue(state, toSecretId(application, name), value),
  );
  const changed = given.filter((secret) => secret !== secrets.byId.get(secret.id)).map(trim);

  const growthBytes = sumBytes(changed) - sumBytes(changed.map(({ id }) => secrets.byId.get(id)));
  const applicationBytes = sumBytes(secrets.listOf(application));
  const limits = [
    {
      whose: `application ${application}`,
      usedBytes: applicationBytes,
      maxMiB: MAX_APPLICATION_MIB,
    },
    { whose: 'the cluster', usedBytes: secrets.bytes, maxMiB: MAX_CLUSTER_MIB },
  ];
  for (const { whose, usedBytes, maxMiB } of limits) {
    if (growthBytes > 0 && usedBytes + growthBytes > maxMiB * 2 ** 20)
      return conflict(
        (changed[0] as Secret).id,
        `the secrets of ${whose} would take over ${maxMiB} MiB: remove some`,
      );
  }

  for (const service of listServicesOf(state, application))
    replaceLostPins(context, service, given);
  for (const secret of changed) putSecret(context, secret, 'set');
  return { code: 'ok', revision: index };
}

const sumBytes = (secrets: readonly (Secret | undefined)[]): number =>
  secrets.reduce((sum, secret) => sum + secretBytes(secret), 0);

/**
 * Makes `value` the secret's current value. A value that is still stored keeps its version number,
 * so that the services which already use it need no rollout.
 */
function withValue(state: ClusterState, id: string, value: string): Secret {
  const secret = state.secrets.byId.get(id) ?? { id, ...NEW_SECRET };
  const known = secret.values.find((stored) => stored.value === value);
  if (known !== undefined) return withCurrent(state, secret, known.version);

  const version = secret.lastVersion + 1;
  const values = [...secret.values, { version, value }];
  return withCurrent(state, { ...secret, values, lastVersion: version }, version);
}

const NEW_SECRET: Omit<Secret, 'id'> = {
  version: 0,
  previousVersion: null,
  lastVersion: 0,
  values: [],
  logins: [],
  updatedAt: 0,
};

function withCurrent({ nowMs }: ClusterState, secret: Secret, version: number): Secret {
  if (version === secret.version) return secret;
  const previousVersion = findValue(secret) === undefined ? null : secret.version;
  return { ...secret, version, previousVersion, updatedAt: nowMs };
}

/**
 * If a version of the service has pinned a secret's value that was lost, pins the given value
 * instead. Call this before the given secrets are stored.
 */
function replaceLostPins(context: ApplyContext, service: Service, given: readonly Secret[]): void {
  const pinning = listPinningVersions(context.state, service);
  const versions = service.versions.map((serviceVersion) => {
    if (!pinning.includes(serviceVersion)) return serviceVersion;
    const lostIds = listLostPins(context.state, serviceVersion);
    const replacements = given.filter(({ id }) => lostIds.includes(id));
    if (replacements.length === 0) return serviceVersion;

    const newPins = Object.fromEntries(replacements.map(({ id, version }) => [id, version]));
    return { ...serviceVersion, secrets: { ...serviceVersion.secrets, ...newPins } };
  });

  if (versions.some((version, index) => version !== service.versions[index]))
    putService(context, { ...service, versions }, { isQuiet: true });
}

/** Returns a function that drops the values which are not current, previous or in use. */
function createTrimmer(state: ClusterState, application: string): (secret: Secret) => Secret {
  const pinning = listServicesOf(state, application).flatMap((service) =>
    listPinningVersions(state, service),
  );
  return (secret) => {
    const values = secret.values.filter(
      ({ version }) =>
        version === secret.version ||
        version === secret.previousVersion ||
        pinning.some(({ secrets }) => secrets?.[secret.id] === version),
    );
    return values.length === secret.values.length ? secret : { ...secret, values };
  };
}

/**
 * Drops the unused values of a service's secrets when its rollout has ended. Removing a service
 * drops nothing, because its volumes stay, and their data may need the value that was last in use.
 */
export function dropUnusedValues(state: ClusterState, { application = '', versions }: Service) {
  if (versions.every(({ secrets }) => secrets === undefined)) return;

  const trim = createTrimmer(state, application);
  for (const trimmed of state.secrets.listOf(application).map(trim)) {
    const hasChanged = trimmed !== state.secrets.byId.get(trimmed.id);
    const isOfService = versions.some(({ secrets }) => secrets?.[trimmed.id] !== undefined);
    if (hasChanged && isOfService) state.secrets.put(trimmed);
  }
}

function putSecret(context: ApplyContext, secret: Secret, change: 'set' | 'reverted'): void {
  const { state } = context;
  const wasAvailable = state.secrets.available.has(secret.id);
  state.secrets.put(secret);
  recordEvent(state, secret, change);

  if (wasAvailable) return;
  // Tasks may have waited for this secret, so the scheduler must look at them again.
  // Nothing has moved, but this notification has that effect.
  state.queues.observer?.applicationMoved();
  context.placeable = true;
}

/**
 * The event holds the version in place of a former state. Its queue is the scope that may see it.
 */
const recordEvent = ({ recorder }: ClusterState, { id, version }: Secret, change: string | null) =>
  recorder.record('secret', id, String(version), change, `${toSecretOwner(id)}.*`);

/**
 * Makes a stored version current again. The version that it replaces becomes the previous version.
 */
export function revertSecret(
  context: ApplyContext,
  { id, version }: CommandOf<'revertSecret'>,
): Outcome {
  const { state, index } = context;
  const secret = state.secrets.byId.get(id);
  if (secret === undefined) return { code: 'secretNotFound', id };
  if (findValue(secret, version) === undefined)
    return conflict(
      id,
      `it has no value of version ${version}: quorate secrets lists those it has`,
    );

  const trim = createTrimmer(state, toSecretOwner(id));
  if (version !== secret.version)
    putSecret(context, trim(withCurrent(state, secret, version)), 'reverted');
  return { code: 'ok', revision: index };
}

export function removeSecret(
  { state, index }: ApplyContext,
  { id }: CommandOf<'removeSecret'>,
): Outcome {
  const secret = state.secrets.byId.get(id);
  if (secret === undefined) return { code: 'secretNotFound', id };

  const users = [...(findSecretUsers(state).get(id) ?? [])].sort().slice(0, MAX_NAMED_USERS);
  if (users.length > 0)
    return conflict(
      id,
      `it is used by ${users.join(', ')}: take it out of the file, apply that with --prune, and wait until that work has ended`,
    );

  state.secrets.remove(id);
  recordEvent(state, secret, null);
  return { code: 'ok', revision: index };
}

/**
 * Applies the changes of a file's `registries`. A login is stored in the secret that is its
 * password. So each change takes the login out of its old secret, and adds the new login, if there
 * is one, to its new secret.
 */
export function storeLogins({ state }: ApplyContext, command: CommandOf<'applyManifest'>): void {
  const { secrets, recorder } = state;
  const { application, registries = [] } = command;
  for (const { registry, login, actor } of registries) {
    const before = secrets.findPassword(application, registry);
    if (before !== undefined)
      secrets.put({
        ...before,
        logins: before.logins.filter((other) => other.registry !== registry),
      });

    const secret = login && secrets.byId.get(login.secret);
    if (login && secret) {
      const logins = [...secret.logins, { registry, username: login.username }];
      secrets.put({ ...secret, logins: logins.sort((a, b) => (a.registry < b.registry ? -1 : 1)) });
    }

    const subject = { kind: 'registry', id: registry };
    recorder.beginCommand({ type: 'note', action: 'setRegistry', ...subject, actor });
    recorder.record(subject.kind, subject.id, null, null, `${application}.*`);
  }
}
