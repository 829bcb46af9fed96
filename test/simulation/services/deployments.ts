/** A client that deploys good and bad releases of one application (checkers/deployments.ts). */

import { type QuorateClient, QuorateError } from '../../../src/client/index.ts';
import type { Manifest, ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import type { SimRandom } from '../../support/simulated/random.ts';
import { DOOMED_LABEL, SHOP } from '../checkers/deployments.ts';
import { RELEASE_LABEL } from '../checkers/manifests.ts';
import { exclusiveProgram } from '../tasks/programs.ts';

const EXPECTED_ERRORS =
  /^(applicationNotFound|deploymentConflict|rolloutFailed|rolloutIncomplete)$/;
const UPDATE = {
  minHealthyTime: 400,
  healthyDeadline: 2000,
  maxFailures: 1,
};

/** What is wrong with a release. */
type Fault = 'none' | 'migration' | 'web' | 'worker' | 'mailer';

export class DeploymentWorkload {
  readonly #client: QuorateClient;
  readonly #random: SimRandom;
  #release: number;
  #databaseRelease: number;
  #hasSucceeded = false;
  #isBusy = false;

  constructor(client: QuorateClient, random: SimRandom, firstRelease = 1) {
    this.#client = client;
    this.#random = random;
    this.#release = firstRelease;
    this.#databaseRelease = firstRelease;
  }

  /** Does nothing while the previous operation is under way. */
  async operate(): Promise<void> {
    if (this.#isBusy) return;
    this.#isBusy = true;

    const { applications } = this.#client;
    const random = this.#random;
    try {
      if (!this.#hasSucceeded) await this.apply('none');
      else if (random.chance(0.25)) await this.#rollBack();
      else
        await this.apply(
          random.weighted<Fault>({ none: 4, migration: 1, web: 1, worker: 2, mailer: 1 }),
        );

      // After a short wait, the next operation will meet this deployment in progress.
      await applications.waitFor(SHOP, { timeout: random.pick([300, 10_000, 10_000]) });
      this.#hasSucceeded = true;
    } catch (error) {
      if (!(error instanceof QuorateError && EXPECTED_ERRORS.test(error.code))) throw error;
    } finally {
      this.#isBusy = false;
    }
  }

  /** Half of the rollbacks are interrupted by a hasty fix. */
  async #rollBack(): Promise<void> {
    await this.#client.applications.rollback(SHOP);
    if (this.#random.chance(0.5))
      await this.apply(this.#random.pick<Fault>(['none', 'migration', 'worker']));
  }

  async apply(fault: Fault, progressDeadline = 8000): Promise<void> {
    if (!this.#hasSucceeded || this.#random.chance(0.3))
      await this.#client.secrets.set(SHOP, { KEY: `value ${this.#release}` });
    await this.#client.apply(this.#draw(fault, progressDeadline), { prune: true });
  }

  #draw(fault: Fault, progressDeadline: number): Manifest {
    const random = this.#random;
    const release = this.#release++;
    if (random.chance(0.3)) this.#databaseRelease = release;

    const labels = {
      [RELEASE_LABEL]: String(release),
      ...(fault === 'migration' && { [DOOMED_LABEL]: 'yes' }),
    };
    const define = (name: string): ServiceDefinition => ({
      command: ['serve', fault === name ? 'crash' : 'good'],
      labels,
      secrets: ['KEY'],
      resources: { slots: 0 },
      stopTimeout: 100,
      update: { ...UPDATE, progressDeadline },
    });
    const { argv } = exclusiveProgram(`${SHOP} migration`, random.pick([50, 1000]), 0).run;
    const beforeRollout = { command: fault === 'migration' ? ['serve', 'crash'] : argv };

    const services = {
      db: {
        ...define('db'),
        labels: { [RELEASE_LABEL]: String(this.#databaseRelease) },
        volumes: [{ name: 'data' }],
      },
      web: { ...define('web'), dependsOn: ['db'], beforeRollout },
      worker: { ...define('worker'), dependsOn: random.pick([[], ['web']]) },
      ...((fault === 'mailer' || random.chance(0.5)) && { mailer: define('mailer') }),
    };
    const schedule = {
      every: '1000h',
      task: { run: { type: 'exec' as const, argv: ['report'] }, labels },
    };
    const schedules = { [random.pick(['daily', 'weekly'])]: schedule };
    return { name: SHOP, secrets: ['KEY'], services, schedules };
  }
}
