/** Pulls an image, first with the application's login and then with the worker's own. */
import type { Assignment } from '../../../../protocol/schemas/workers.ts';
import type { Clock } from '../../../../shared/clock.ts';
import type { ExecutorHooks } from '../../executor.ts';
import { SecretMask } from '../../secret-mask.ts';
import type { PullEvent } from '../api-types.ts';
import type { DockerClient } from '../client.ts';
import { DockerApiError } from '../engine/errors.ts';
import { findRegistryLogin, toServerAddress } from './registry-login.ts';

/** Each progress report is a write to the cluster's log. */
const MIN_PROGRESS_INTERVAL_MS = 1000;

export class ImagePullError extends Error {
  readonly code: 'imageNotFound' | 'imagePullFailed' | 'imagePullTimeout';
  constructor(code: ImagePullError['code'], message: string) {
    super(message);
    this.code = code;
  }
}

interface PullOptions {
  readonly docker: DockerClient;
  readonly clock: Clock;
  /** The application's login for the image's registry, which is tried before the worker's own. */
  readonly login?: Assignment['registryLogin'];
  /** 0 for no limit. */
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
  readonly progress: ExecutorHooks['progress'];
}

/** Rejects with ImagePullError, or with DockerUnavailableError, also if `signal` is aborted. */
export async function pullImage(image: string, options: PullOptions): Promise<void> {
  const { docker, clock, timeoutMs, progress } = options;
  const timeout = new AbortController();
  const timer = timeoutMs === 0 ? null : clock.after(timeoutMs, () => timeout.abort());
  const signal = AbortSignal.any([options.signal, timeout.signal]);

  progress(null, `pulling the image ${image}`);

  // These become parts of the error message if the pull fails.
  let loginError = '';
  let refusal = '';
  try {
    if (options.login) {
      const result = await pullWithApplicationLogin(options.login, image, { ...options, signal });
      if (result === 'pulled') return progress(null, null);
      refusal = `with the application's login as ${options.login.username}: ${result.error}. Without it: `;
    }

    // A public image needs no login, so the pull is tried anyway.
    const login = await findRegistryLogin(image, signal).catch((error: Error) => {
      loginError = ` (no login was sent: ${error.message})`;
      return null;
    });
    await docker.images.pull(image, login, signal, trackProgress(image, options));
    progress(null, null);
  } catch (error) {
    if (timeout.signal.aborted)
      throw new ImagePullError(
        'imagePullTimeout',
        `image ${image} was not pulled within ${timeoutMs} ms${loginError}: check the node's connection to the registry, or raise --pull-timeout`,
      );

    if (!(error instanceof DockerApiError)) throw error;
    // A registry hides private images, so a 404 proves nothing if the login could not be read.
    if (error.status === 404 && loginError === '')
      throw new ImagePullError(
        'imageNotFound',
        `image ${image} does not exist, or its registry does not allow this node to pull it: ${refusal}${error.message}`,
      );
    throw new ImagePullError(
      'imagePullFailed',
      `image ${image} could not be pulled: ${refusal}${error.message}${loginError}`,
    );
  } finally {
    timer?.cancel();
  }
}

/** Any error from the engine counts as a refusal, because a refused login has no special status. */
async function pullWithApplicationLogin(
  { registry, username, password }: NonNullable<PullOptions['login']>,
  image: string,
  options: PullOptions,
): Promise<'pulled' | { readonly error: string }> {
  const login = { username, password, serveraddress: toServerAddress(registry) };
  try {
    await options.docker.images.pull(image, login, options.signal, trackProgress(image, options));
    return 'pulled';
  } catch (error) {
    if (!(error instanceof DockerApiError)) throw error;
    return { error: new SecretMask({ password }).text(error.message) };
  }
}

/** The engine names the size of a layer when its download begins, so the total can grow. */
function trackProgress(
  image: string,
  { clock, progress }: PullOptions,
): (event: PullEvent) => void {
  const layers = new Map<string, { readonly current: number; readonly total: number }>();
  let reportedAt = Number.NEGATIVE_INFINITY;

  return ({ id = '', status, progressDetail }) => {
    const { current = 0, total = 0 } = progressDetail ?? {};
    const size = layers.get(id)?.total ?? total;
    if (size <= 0) return;

    if (status === 'Downloading') layers.set(id, { current, total: size });
    else if (status === 'Download complete' || status === 'Extracting')
      layers.set(id, { current: size, total: size });
    else return;

    if (clock.nowMs() - reportedAt < MIN_PROGRESS_INTERVAL_MS) return;
    reportedAt = clock.nowMs();

    const sumMiB = (field: 'current' | 'total'): number =>
      [...layers.values()].reduce((sum, layer) => sum + layer[field], 0) / 2 ** 20;
    const [done, all] = [sumMiB('current'), sumMiB('total')];
    progress(
      Math.min(1, done / all),
      `pulling the image ${image}: ${done.toFixed(1)} of ${all.toFixed(1)} MiB`,
    );
  };
}
