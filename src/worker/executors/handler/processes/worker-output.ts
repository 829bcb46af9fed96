import type { OutputStream } from '../../exec/launcher.ts';
import { MaskedStream, SecretMask } from '../../secret-mask.ts';

const STREAMS = ['stdout', 'stderr'] as const;

/**
 * The part of a process's output that belongs to no task. Every secret that the process has ever
 * received is masked, because a thread or a cached client can print a secret long after its task.
 */
export class WorkerOutput {
  readonly #onText: (stream: OutputStream, text: string) => void;
  /** By value, because a secret can change under its name. */
  readonly #secrets = new Set<string>();
  readonly #streams = { stdout: new MaskedStream([]), stderr: new MaskedStream([]) };

  constructor(onText: (stream: OutputStream, text: string) => void) {
    this.#onText = onText;
  }

  addSecrets(secrets: Readonly<Record<string, string>>): void {
    const { size } = this.#secrets;
    for (const value of Object.values(secrets)) this.#secrets.add(value);
    if (this.#secrets.size === size) return;

    // A mask takes secrets by name, and the indexes serve as names.
    const mask = new SecretMask(Object.fromEntries([...this.#secrets].entries()));
    for (const stream of STREAMS) {
      // The old stream holds back bytes that may begin a secret. Pass them through the new mask.
      const held = this.#streams[stream].end();
      this.#streams[stream] = mask.stream();
      this.write(stream, held);
    }
  }

  write(stream: OutputStream, chunk: Uint8Array): void {
    this.#onText(stream, Buffer.from(this.#streams[stream].write(chunk)).toString());
  }

  end(): void {
    for (const stream of STREAMS)
      this.#onText(stream, Buffer.from(this.#streams[stream].end()).toString());
  }
}
