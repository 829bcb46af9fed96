/*
 * A version of a service *pins* the version numbers of its secrets, so that all of its instances
 * get the same values. This file finds out which values are pinned, and what uses each secret.
 */

import {
  findValue,
  listChangedPins,
  listSecretIds,
  type SecretPins,
} from '../../../model/secret.ts';
import {
  getVersion,
  type InstanceTemplate,
  type Service,
  type ServiceVersion,
} from '../../../model/service.ts';
import type { ClusterState } from '../../state/state.ts';
import { listFormerVersions, listPendingSchedules } from '../deployments/deployments.ts';
import { isSame } from './services.ts';

/**
 * The pins for a new version with this template. A secret keeps its pin if `kept` has one, and
 * otherwise gets its current version. A secret that does not exist gets the version 0.
 */
export function pinSecrets(
  { secrets }: ClusterState,
  { task }: InstanceTemplate,
  kept: SecretPins = {},
): Pick<ServiceVersion, 'secrets'> {
  const pins = listSecretIds(task).map((id) => [
    id,
    kept[id] ?? secrets.byId.get(id)?.version ?? 0,
  ]);
  return pins.length === 0 ? {} : { secrets: Object.fromEntries(pins) };
}

/** Whether a version has this template, and the current values of its secrets. */
export const isUpToDate = (
  state: ClusterState,
  version: ServiceVersion,
  template: InstanceTemplate,
): boolean =>
  isSame(version.template, template) &&
  isSame(version.secrets, pinSecrets(state, template).secrets);

/** The secrets of which a version does not have the current value. */
export const listOutdatedSecrets = (state: ClusterState, version: ServiceVersion): string[] =>
  listChangedPins(version.secrets, pinSecrets(state, version.template).secrets);

/** The secrets whose pinned value a restore or a salvage has lost. */
export const listLostPins = ({ secrets }: ClusterState, version: ServiceVersion): string[] =>
  Object.entries(version.secrets ?? {}).flatMap(([id, pin]) =>
    findValue(secrets.byId.get(id), pin) === undefined ? id : [],
  );

/**
 * The pins of the desired version once that version has served. Until then, the pins of the stable
 * version, which is the last version whose rollout has completed.
 */
export function getServingPins(service: Service): SecretPins | undefined {
  const { version, stableVersion, servedVersions } = service;
  const number = servedVersions.at(-1) === version ? version : (stableVersion ?? version);
  return getVersion(service, number).secrets;
}

/** The versions with secrets that run, or that the cluster may start without being asked. */
export function listPinningVersions({ services }: ClusterState, service: Service) {
  const pinning = service.versions.filter(({ secrets }) => secrets !== undefined);
  if (pinning.length === 0) return pinning;

  const { id, version, stableVersion, servedVersions, preflights = [] } = service;
  const used = new Set([
    version,
    // The version that keeps running while the desired version waits for its rollout.
    getVersion(service).hold?.previous,
    // The versions to which a failed rollout may return.
    ...(stableVersion === null ? servedVersions : [stableVersion]),
    ...[...services.instancesOf(id).values(), ...preflights].map((user) => user.version),
  ]);
  return pinning.filter(({ number }) => used.has(number));
}

/** Sorted by id. PERF: O(services). */
export const listServicesOf = ({ services }: ClusterState, application: string): Service[] =>
  [...services.byId.values()]
    .filter((service) => service.application === application)
    .sort((a, b) => (a.id < b.id ? -1 : 1));

/** What uses each secret, such as `service shop.api`. PERF: O(services + schedules + classes). */
export function findSecretUsers(state: ClusterState): Map<string, Set<string>> {
  const users = new Map<string, Set<string>>();
  const add = (ids: readonly string[], user: string): void => {
    for (const id of ids) users.set(id, (users.get(id) ?? new Set()).add(user));
  };

  for (const service of state.services.byId.values()) {
    for (const { template } of listPinningVersions(state, service))
      add(listSecretIds(template.task), `service ${service.id}`);
  }
  for (const { settings, template } of listFormerVersions(state))
    add(listSecretIds(template.task), `service ${settings.id}`);
  for (const { id, task } of [...state.schedules.values(), ...listPendingSchedules(state)])
    add(listSecretIds(task.options), `schedule ${id}`);
  for (const { options, tasks } of state.queues.classes.values()) {
    if (tasks > 0 && options.kind !== 'instance') add(listSecretIds(options), 'unfinished tasks');
  }
  for (const { id, logins } of state.secrets.byId.values()) {
    for (const { registry } of logins) add([id], `registry ${registry}`);
  }
  return users;
}

/** The secrets that must be set again after a restore or a salvage, sorted. */
export function listMissingSecrets(state: ClusterState): string[] {
  const { secrets, services } = state;
  const known = [...secrets.byId.keys(), ...findSecretUsers(state).keys()];
  const lost = [...services.byId.values()]
    .flatMap((service) => listPinningVersions(state, service))
    .flatMap((version) => listLostPins(state, version));
  return [...new Set([...known.filter((id) => !secrets.available.has(id)), ...lost])].sort();
}
