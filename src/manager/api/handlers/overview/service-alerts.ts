import { type Alert, type AlertCode, compareAlerts, createAlert } from '../../../../model/alert.js';
import type { ServiceSummary } from '../../../../protocol/schemas/services.js';

const MAX_NAMED_SERVICES = 5;
const HOUR_MS = 3_600_000;

/** At most one alert for each service, worst first. `at` is the date. */
export function computeServiceAlerts(services: readonly ServiceSummary[], at: number): Alert[] {
  const all = services
    .flatMap((service) => findServiceAlert(service, at) ?? [])
    .sort((a, b) => compareAlerts(a, b) || a.text.localeCompare(b.text));
  const more = all.splice(MAX_NAMED_SERVICES);
  if (more[0] === undefined) return all;
  const text = `${more.length} more ${more.length === 1 ? 'service needs' : 'services need'} attention: see quorate services.`;
  return [...all, { ...more[0], subject: null, text, about: 'services' }];
}

function findServiceAlert(service: ServiceSummary, at: number): Alert | null {
  const { id, state, counts, blocked, rollout } = service;
  if (state === 'removing' || service.held) return null;
  const create = (code: AlertCode, detail: string): Alert => {
    const text = `Service ${id} has ${counts.healthy} of ${counts.desired} instances healthy${detail}`;
    const alert = createAlert(code, id, text, `services/${id}`);
    return counts.healthy < counts.desired ? { ...alert, level: 'bad' } : alert;
  };
  if (blocked !== null) return create('serviceBlocked', `, and is blocked: ${blocked}.`);
  const { failure } = rollout;
  if (failure !== null && rollout.state === 'failed')
    return create('rolloutFailed', `. Version ${failure.version} failed: ${failure.reason}`);
  // Report a rollback for an hour only: it stays the latest rollout until the next update, if any.
  if (failure !== null && (rollout.state !== 'rolledBack' || at - failure.at < HOUR_MS))
    return create(
      'rolloutRolledBack',
      `. Version ${failure.version} failed and was rolled back: ${failure.reason}`,
    );
  if (state !== 'degraded') return null;
  const isRecovering = counts.desired > 0 && counts.healthy >= counts.desired;
  const why = isRecovering ? ', but an instance was restarted just now' : '';
  return create('serviceDegraded', `${why}: see quorate services ${id}.`);
}
